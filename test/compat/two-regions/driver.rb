# Calls ActiveSupport's Redis cache and rack-attack. driver.ts describes the protocol.
require 'json'
require 'logger'
require 'active_support'
require 'active_support/cache'
require 'active_support/cache/redis_cache_store'
require 'rack'
require 'rack/attack'

# ActiveSupport hides errors from its caller.
ERRORS = []

def with_cache(url)
  redis = Redis.new(url: url, timeout: 60, reconnect_attempts: 0)
  handler = ->(exception:, **) { ERRORS << exception }
  yield ActiveSupport::Cache::RedisCacheStore.new(redis: redis, expires_in: 3600, error_handler: handler)
ensure
  redis.close
end

# Runs the block once for each URL, as soon as all have their connections.
def concurrently(urls)
  ready, start = Queue.new, Queue.new
  threads = urls.map do |url|
    Thread.new do
      with_cache(url) do |cache|
        ready << cache.redis.ping
        start.pop
        yield cache
      end
    end
  end
  urls.each { ready.pop }
  start.close
  threads.map(&:value)
end

# rack-attack has one store per process. Here each thread stands for a process, and has its own.
class StoreOfThread
  def increment(...) = Thread.current[:cache].store.increment(...)
end

Rack::Attack.cache.store = StoreOfThread.new
# Windows start at multiples of the period. So this is always the first one, and it ends in `seconds`.
period = ->(request) { Time.now.to_i + request.env['seconds'] }
Rack::Attack.throttle('requests', limit: 100, period: period) { |request| request.env['key'] }
APP = Rack::Attack.new(->(_) { [200, {}, []] })

def throttle(store, key, seconds)
  Thread.current[:cache] = Rack::Attack::Cache.new.tap { |cache| cache.store = store }
  env = Rack::MockRequest.env_for('/', 'key' => key, 'seconds' => seconds)
  status, = APP.call(env)
  count = env['rack.attack.throttle_data']['requests'][:count]
  raise "Request #{count} got the status #{status}" if status != (count <= 100 ? 200 : 429)
  count
end

CALLS = {
  'get' => ->(url, key) { with_cache(url) { _1.read(key) } },
  'set' => ->(url, key, value) { with_cache(url) { _1.write(key, value) } },
  'add' => ->(url, key, value) { with_cache(url) { _1.write(key, value, unless_exist: true) } },
  'fetch' => ->(url, key, value) { with_cache(url) { _1.fetch(key) { value } } },
  'setMany' => ->(url, values) { with_cache(url) { _1.write_multi(values) } && nil },
  'getMany' => ->(url, keys) { with_cache(url) { _1.read_multi(*keys) } },
  'count' => ->(urls, key, seconds) { concurrently(urls) { _1.increment(key, 1, expires_in: seconds) } },
  'throttle' => ->(urls, key, seconds) { concurrently(urls) { throttle(_1.redis, key, seconds) } },
  'throttleWithCache' => ->(urls, key, seconds) { concurrently(urls) { throttle(_1, key, seconds) } }
}.freeze

$stdout.sync = true
$stdin.each_line do |line|
  name, *args = JSON.parse(line)
  ERRORS.clear
  begin
    result = CALLS.fetch(name).call(*args)
  rescue StandardError => e
    ERRORS << e
  end
  puts JSON.generate(ERRORS.empty? ? { result: result } : { error: ERRORS.first.message })
end
