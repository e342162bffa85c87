/**
 * The Lua code around each script. The engine alone would round the numbers in commands to 14
 * digits, lose the text of `error{err=...}`, and overrun its stack on a reply with deeply nested
 * tables.
 *
 * The wrapper is compiled once, and is part of the state from which each run starts. Its function
 * `run` takes its input from the end of ARGV: the script's body, its SHA-1 and the mode. The mode
 * `keep` only compiles the script, so that later runs can leave out its body. `run` returns the reply in RESP, or `!LINE MESSAGE` after
 * an error. The line is 0 if a tail call has hidden it, and -1 if the script does not compile.
 */

export const bootstrap = 'return getmetatable(redis).run()'

/**
 * The less obvious parts of the Lua code:
 * - `run` waits in the metatable of `redis`, which is not locked, so that it can remove itself
 *   before the script starts.
 * - 7990 stays below the 8,000 values that Lua allows on the stack of one C function.
 * - `or nil` is for `redis.setresp(3)`, after which a null is nil instead of false.
 * - The depth of 2000 ends a reply whose table contains itself, before the stack overflows.
 * - The levels 3 to 8 are the callers of the error handler. Scripts have no `debug` library, so
 *   the handler raises an error at each level, until its position is in the script.
 * - An error that is a table already has its Redis code, and so gets no `ERR` in front.
 */
export const wrapper = String.raw`
local type, rawget, format, take, redis = type, rawget, string.format, table.remove, redis

-- Returns the fewest digits that keep the value of a number, in the notation of Valkey.
local function textOf(number)
  if number % 1 == 0 and math.abs(number) <= 2^62 then return format('%d', number) end
  if number ~= number or math.abs(number) == math.huge then return tostring(number) end
  local text
  for places = math.abs(number) < 2^-1022 and 0 or 14, 16 do
    text = format('%.' .. places .. 'e', number)
    if text + 0 == number then break end
  end
  local sign, first, rest, power = text:match('^(-?)(%d)%.?(%d-)0*e(.*)')
  power = power + 0
  local zeros = power - #rest
  if zeros >= 0 and zeros < 8 then return sign .. first .. rest .. ('0'):rep(zeros) end
  if zeros >= 0 or zeros <= -7 and math.abs(power) >= 4 then
    return format('%s%s%s%se%+d', sign, first, rest == '' and '' or '.', rest, power)
  end
  if power < 0 then return sign .. '0.' .. ('0'):rep(-power - 1) .. first .. rest end
  return sign .. first .. rest:sub(1, power) .. '.' .. rest:sub(power + 1)
end

-- unpack returns fewer values than a script can pass to a function.
local function spread(args, first, last)
  if last - first < 7990 then return unpack(args, first, last) end
  return args[first], spread(args, first + 1, last)
end

local resp = 2
local function try(...)
  local args, count = {...}, select('#', ...)
  for i = 1, count do
    local kind = type(args[i])
    if kind == 'number' then args[i] = textOf(args[i])
    elseif kind ~= 'string' then
      return {err = 'ERR Lua redis lib command arguments must be strings or integers'}
    end
  end
  local reply = redis.pcall(spread(args, 1, count))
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

local out, isResp3 = {}
local function line(mark, text) out[#out + 1] = mark .. text:gsub('[\r\n]', ' ') .. '\r\n' end
local function bulk(mark, text) out[#out + 1] = mark .. #text .. '\r\n' .. text .. '\r\n' end
local function integer(number) out[#out + 1] = format(':%d\r\n', number) end
local function field(table, name, wanted)
  local value = rawget(table, name)
  return type(value) == wanted and value
end
local function scalar(mark, text) if isResp3 then line(mark, text) else bulk('$', text) end end
local function write(value, depth)
  local kind = type(value)
  if kind == 'string' then return bulk('$', value) end
  if kind == 'number' then return integer(value) end
  if kind == 'boolean' and resp == 3 and isResp3 then return line('#', value and 't' or 'f') end
  if value == true or value == false and resp == 3 then return line(':', value and '1' or '0') end
  if kind ~= 'table' then return line(isResp3 and '_' or '$-1', '') end
  if depth > 2000 then return line('-', 'ERR reached lua stack limit') end
  if field(value, 'err', 'string') then return line('-', (value.err:match('^%Z*'):gsub('[\r\n]+$', ''))) end
  if field(value, 'ok', 'string') then return line('+', value.ok:match('^%Z*')) end
  local double = field(value, 'double', 'number')
  if double then return scalar(',', double ~= double and 'nan' or double == 0 and tostring(double) or textOf(double)) end
  if field(value, 'big_number', 'string') then return scalar('(', (value.big_number:gsub('[\r\n]', ' '))) end
  local verbatim, map, set = field(value, 'verbatim_string', 'table'), field(value, 'map', 'table'), field(value, 'set', 'table')
  if verbatim and type(verbatim.format) == 'string' and type(verbatim.string) == 'string' then
    if not isResp3 then return bulk('$', verbatim.string) end
    return bulk('=', format('%-3.3s:', verbatim.format) .. verbatim.string)
  end
  local head, count = #out + 1, 0
  out[head] = ''
  if map or set then
    for key, item in pairs(map or set) do
      count = count + ((isResp3 or not map) and 1 or 2)
      write(key, depth + 1)
      if map then write(item, depth + 1) end
    end
  else
    while rawget(value, count + 1) ~= nil do
      count = count + 1
      write(value[count], depth + 1)
    end
  end
  out[head] = (isResp3 and (map and '%' or set and '~') or '*') .. count .. '\r\n'
end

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
  local mode, sha, body = take(ARGV), take(ARGV), take(ARGV)
  local script, problem = compiled[sha]
  if not script then script, problem = loadstring(body, '@user_script') end
  if not script then return '!-1 ' .. problem end
  if mode == 'keep' then
    compiled[sha] = script
    collectgarbage()
    return 'kept'
  end
  hidden.run = nil
  if mode == 'compile' then return '+OK\r\n' end
  isResp3 = mode == '3'
  local succeeded, result = xpcall(script, findLine)
  if succeeded then
    write(result, 0)
    return table.concat(out)
  end
  if type(result) == 'table' then result = rawget(result, 'err') else result = 'ERR ' .. tostring(result) end
  return '!' .. at .. ' ' .. (type(result) == 'string' and result or 'ERR unknown error')
end
`
