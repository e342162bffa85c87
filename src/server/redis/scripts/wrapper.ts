/**
 * The Lua code around each script. It completes the table `redis`, and finds the line of an error.
 *
 * The wrapper is compiled once, and is part of the state from which each run starts. Its function
 * `run` takes the script's body, its SHA-1 and the mode from the end of ARGV. The mode `keep` only
 * compiles the script, so that later runs can leave out its body.
 *
 * `run` leaves the script's value in the metatable of `redis`, because the engine would overrun its
 * stack on deeply nested tables. After an error it returns `!LINE MESSAGE`. The line is 0 if a tail
 * call has hidden it, and -1 if the script does not compile.
 */

export const bootstrap = 'return getmetatable(redis).run()'

/**
 * The less obvious parts of the Lua code:
 * - `run` waits in the metatable of `redis`, which is not locked, so that it can remove itself
 *   before the script starts.
 * - `or nil` is for `redis.setresp(3)`, after which a null is nil instead of false.
 * - The levels 3 to 8 are the callers of the error handler. Scripts have no `debug` library, so
 *   the handler raises an error at each level, until its position is in the script.
 * - An error that is a table already has its Redis code, and so gets no `ERR` in front.
 */
export const wrapper = `
local type, rawget, redis = type, rawget, redis

local resp = 2
local function try(...)
  local reply = redis.pcall(...)
  if reply == nil then return {err = 'ERR Lua redis lib command arguments must be strings or integers'} end
  if resp == 2 then return reply end
  if type(reply) == 'table' then for i = 1, #reply do reply[i] = reply[i] or nil end end
  return reply or nil
end

local api = {
  REDIS_VERSION = '7.2.4', REDIS_VERSION_NUM = 0x070204,
  REPL_NONE = 0, REPL_AOF = 1, REPL_REPLICA = 2, REPL_SLAVE = 2, REPL_ALL = 3,
  replicate_commands = function() return true end,
  set_repl = function() end,
  pcall = try,
  call = function(...)
    local reply = try(...)
    if type(reply) == 'table' and reply.err then error(reply) end
    return reply
  end,
  setresp = function(version)
    if version ~= 2 and version ~= 3 then error('RESP version must be 2 or 3.', 0) end
    redis.setresp(version)
    resp = version
  end,
  status_reply = function(text)
    return type(text) == 'string' and {ok = text} or {err = 'ERR wrong number or type of arguments'}
  end,
  error_reply = function(text)
    if type(text) ~= 'string' then text = 'ERR wrong number or type of arguments' end
    text = text:gsub('^%-', '')
    return {err = text:find(' ') and text or 'ERR ' .. text}
  end,
}
for name, value in pairs(redis) do api[name] = api[name] or value end
local hidden = {}
rawset(_G, 'redis', setmetatable(api, hidden))
rawset(_G, 'server', api)

local at = 0
local function findLine(thrown)
  for level = 3, 8 do
    at = tonumber(select(2, pcall(error, '', level)):match('^user_script:(%d+)')) or 0
    if at > 0 then break end
  end
  return thrown
end

local compiled = {}
function hidden.run()
  local args = ARGV
  local last = #args
  local body, sha, mode = args[last - 2], args[last - 1], args[last]
  args[last - 2], args[last - 1], args[last] = nil, nil, nil
  local script, problem = compiled[sha]
  if not script then script, problem = loadstring(body, '@user_script') end
  if not script then return '!-1 ' .. problem end
  if mode == 'keep' then
    compiled[sha] = script
    collectgarbage()
    return 'kept'
  end
  hidden.run = nil
  if mode == 'compile' then script = function() return {ok = 'OK'} end end
  local succeeded, result = xpcall(script, findLine)
  if succeeded then
    rawset(hidden, 'result', result)
    return 'ran'
  end
  if type(result) == 'table' then result = rawget(result, 'err') else result = 'ERR ' .. tostring(result) end
  return '!' .. at .. ' ' .. (type(result) == 'string' and result or 'ERR unknown error')
end
`
