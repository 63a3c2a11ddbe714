-- The environment of scripts. It runs once in a new Lua state, with the values that lua_states.py passes.
-- Scripts never get an object of Python, and cannot change a table or a setting that a later script sees.
local host = ...
local error, type, pcall, xpcall, next, select, unpack = error, type, pcall, xpcall, next, select, unpack
local rawget, rawset, setmetatable, loadstring, setfenv = rawget, rawset, setmetatable, loadstring, setfenv
local concat, insert, floor, create, resume = table.concat, table.insert, math.floor, coroutine.create, coroutine.resume
local sethook, getinfo, exit, dump, running = debug.sethook, debug.getinfo, os.exit, string.dump, coroutine.running
local message_bytes, item_bytes = host.message_bytes, host.item_bytes

local ending      -- why the running script must end: the name of a limit, or 'aborted'
local version     -- of the protocol, for the replies that the script sees
local registered  -- the functions of the library that is being loaded
local statements  -- the lines on which redis.call need not wait (unused_results.py); nil once it can catch errors
local unanswered  -- the bytes of the statements since the last answer

-- Errors ---------------------------------------------------------------------------------------------------------------

local function stop(reason)
  if reason == 'memory' and host.exit_status then exit(host.exit_status) end
  ending = ending or reason
  error(ending, 0)
end

-- Each protected call passes its results through here, so that no script catches its own end.
local function unless_ending(is_done, ...)
  if not is_done and ... == 'not enough memory' then stop('memory') end
  if ending then stop(ending) end
  return is_done, ...
end

local function raised(is_done, ...)
  if not is_done then error((...), 0) end
  return ...
end

local function of_python(is_done, ...)
  if is_done then return ... end
  local failure = ...
  raised(unless_ending(false, type(failure) == 'string' and failure or host.error_text(failure)))
end

local function wrapped(run)
  return function(...) return of_python(pcall(run, ...)) end
end

-- Read-only tables -----------------------------------------------------------------------------------------------------

-- A read-only table is empty, and looks up its contents. The functions that ignore metatables are replaced below.
local contents, shown_metatable = {}, {}
local function refuse() error('Attempt to modify a readonly table', 2) end
local function read_only(values, proxy)
  proxy = setmetatable(proxy or {}, {__index = values, __newindex = refuse, __metatable = shown_metatable})
  contents[proxy] = type(values) == 'table' and values or {}
  return proxy
end
read_only({}, shown_metatable)

local function raw_writer(write)
  return function(target, ...)
    if contents[target] then error('Attempt to modify a readonly table', 2) end
    return write(target, ...)
  end
end

-- The libraries: see libraries/__init__.py -----------------------------------------------------------------------------

local helpers = {}
for name, run in next, host.helpers do helpers[name] = wrapped(run) end
local checks = loadstring(host.sources.checks, '=zkv')()
local function library(name) return loadstring(host.sources[name], '=zkv')(checks, helpers, contents, read_only) end
local cjson, reset_json = library('json')

-- Random numbers: the generator of Redis, rand48, in two halves of 24 bits. That of C is shared by all states. ----------

local high, low
function math.randomseed(seed)
  seed = checks.int(seed, 1, 'randomseed') % 2^32
  high, low = floor(seed / 2^8), seed % 2^8 * 2^16 + 0x330E
end

function math.random(...)
  local product = low * 0xECE66D + 11
  high, low = (high * 0xECE66D + low * 0x5DE + floor(product / 2^24)) % 2^24, product % 2^24
  local fraction, count = (high * 2^7 + floor(low / 2^17)) % (2^31 - 1) / (2^31 - 1), select('#', ...)
  if count == 0 then return fraction end
  if count > 2 then error('wrong number of arguments', 2) end
  local first, last = ...
  if count == 1 then first, last = 1, first end
  first, last = checks.int(first, 1, 'random'), checks.int(last, count, 'random')
  if first > last then checks.refuse(count, 'random', 'interval is empty') end
  return floor(fraction * (last - first + 1)) + first
end

-- The table redis ------------------------------------------------------------------------------------------------------

local function nonexistent(name) return "Script attempted to access nonexistent global variable '" .. tostring(name) .. "'" end

-- Redis refuses the library that is being loaded. It goes on, because a stored library must still run.
local function object(reason) registered.objection = registered.objection or reason:sub(1, 400) end

local function asked(ask, ...)
  local words, count = {...}, select('#', ...)
  local bytes = count * item_bytes
  for place = 1, count do
    local kind = type(words[place])
    if kind == 'string' then
      bytes = bytes + #words[place]
    elseif kind ~= 'number' then
      return {err = 'ERR Lua redis lib command arguments must be strings or integers'}
    end
  end
  if ending or bytes > message_bytes then stop('message') end
  unanswered = ask == host.tell and unanswered + item_bytes + bytes or 0
  if unanswered > host.statements_bytes then ask, unanswered = host.execute, 0 end
  local is_aborted, reply = of_python(pcall(ask, version, words)) -- a table: lupa fails with 8,000 arguments
  if is_aborted then stop('aborted') end
  return reply
end

local function unless_error(reply)
  if type(reply) == 'table' and reply.err ~= nil then error(reply, 0) end
  return reply
end

local execute, permits, write_log = host.execute, host.permits, wrapped(host.log)
local function call(...)
  if not registered then return asked(execute, ...) end
  object(nonexistent('call'))
  return {err = 'ERR redis.call can only be called inside a script invocation'}
end

local function call_or_raise(...)
  local caller = statements and not running() and getinfo(2, 'Sl')
  if caller and caller.source == '@user_script' and statements[caller.currentline] then
    return unless_error(asked(host.tell, ...))
  end
  return unless_error(call(...))
end

local function log(level, ...)
  if select('#', ...) == 0 then error('redis.log() requires two arguments or more.', 0) end
  if not tonumber(level) then error('First argument must be a number (log level).', 0) end
  level = checks.integer(level)
  if not (level >= 0 and level <= 3) then error('Invalid log level.', 0) end
  if level < 2 then return end -- the default of Redis, notice
  local words, parts = {...}, {}
  for place = 1, select('#', ...) do parts[#parts + 1] = checks.as_string(words[place]) end
  write_log(concat(parts, ' '):sub(1, 400))
end

local function named_arguments(given)
  if type(given) ~= 'table' then
    error('calling redis.register_function with a single argument is only applicable to Lua table ' ..
          '(representing named arguments).', 0)
  end
  local name, callback, description, flags = given.function_name, given.callback, given.description, given.flags or {}
  if name == nil then error('redis.register_function must get a function name argument', 0) end
  if callback == nil then error('redis.register_function must get a callback argument', 0) end
  if type(name) ~= 'string' then error('function_name argument given to redis.register_function must be a string', 0) end
  if type(callback) ~= 'function' then error('callback argument given to redis.register_function must be a function', 0) end
  if type(flags) ~= 'table' then
    error('flags argument to redis.register_function must be a table representing function flags', 0)
  end
  if description ~= nil and type(description) ~= 'string' then
    object('description argument given to redis.register_function must be a string')
    description = nil
  end
  for key in next, given do
    if key ~= 'function_name' and key ~= 'callback' and key ~= 'description' and key ~= 'flags' then
      object('unknown argument given to redis.register_function')
    end
  end
  return name, callback, description, flags
end

local function registration(...)
  local count, name, callback = select('#', ...), ...
  if count == 0 or count > 2 then object('wrong number of arguments to redis.register_function') end
  if count == 1 or type(name) == 'table' then return named_arguments(name) end
  if type(name) ~= 'string' then error('first argument to redis.register_function must be a string', 0) end
  if type(callback) ~= 'function' then error('second argument to redis.register_function must be a function', 0) end
  return name, callback, nil, {}
end

local function register(...)
  if not registered then error('redis.register_function can only be called on FUNCTION LOAD command', 0) end
  local name, callback, description, given = registration(...)
  if registered.by_name[name] then error('Function already exists in the library', 0) end
  local flags, bytes = {}, registered.bytes + 3 * item_bytes + #name + #(description or '')
  for place, flag in ipairs(given) do
    flags[place] = type(flag) == 'string' and flag or type(flag)
    bytes = bytes + item_bytes + #flags[place]
  end
  if bytes > message_bytes then stop('message') end
  registered.bytes, registered.by_name[name] = bytes, callback
  insert(registered.listed, {name, description, flags})
end

-- The only argument of a function as an integer. What is no number counts as 0.
local function only_integer(name, ...)
  if select('#', ...) ~= 1 then error('redis.' .. name .. '() requires one argument.', 0) end
  return checks.integer(tonumber((...)) or 0)
end

-- A function that makes a reply from one string. It returns its error, and does not raise it.
local function reply_maker(make)
  return function(...)
    if select('#', ...) ~= 1 or type(...) ~= 'string' then return {err = 'ERR wrong number or type of arguments'} end
    return make(...)
  end
end

local function error_reply(given) -- the first of several words is the code
  local text = checks.text(given):gsub('^%-', '')
  local code, message = text:match('^([^ ]*) (.*)')
  message = (message or text):match('^[\r\n]*(.*)')
  return {err = (code or 'ERR') .. ' ' .. (message:match('^.*[^\r\n]') or '')}
end

local redis = read_only({
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_ALL = 3, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_NONE = 0, REDIS_VERSION = '7.4.0',
  REDIS_VERSION_NUM = 0x00070400,
  pcall = call,
  call = call_or_raise,
  log = log,
  sha1hex = function(...)
    if select('#', ...) ~= 1 then error('wrong number of arguments', 0) end
    return helpers.sha1hex(checks.as_string(...) or '')
  end,
  status_reply = reply_maker(function(text) return {ok = text} end),
  error_reply = reply_maker(error_reply),
  setresp = function(...)
    if registered then return object(nonexistent('setresp')) end
    local wanted = only_integer('setresp', ...)
    if wanted ~= 2 and wanted ~= 3 then error('RESP version must be 2 or 3.', 0) end
    version = wanted
  end,
  set_repl = function(...) -- accepted as in Redis, but each write is replicated
    if registered then return object(nonexistent('set_repl')) end
    local flags = only_integer('set_repl', ...)
    if flags < 0 or flags > 3 then
      error('Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.', 0)
    end
  end,
  acl_check_cmd = function(...)
    if registered then return object(nonexistent('acl_check_cmd')) end
    return unless_error(asked(permits, ...))
  end,
  replicate_commands = function() return true end, breakpoint = function() return false end, debug = function() end,
})

-- What a library sees as `redis` while it is loaded. It can keep the table for its functions.
local redis_of_libraries = read_only(function(_, name)
  local value = name == 'register_function' and register or redis[name]
  if value == nil and registered then object(nonexistent(name)) end
  return value
end)

-- The global variables -------------------------------------------------------------------------------------------------

string.dump = nil
getmetatable('').__metatable = false
table.insert = raw_writer(insert)
function coroutine.resume(...) return unless_ending(resume(...)) end
function coroutine.wrap(run)
  local thread = create(run)
  return function(...) return raised(unless_ending(resume(thread, ...))) end
end

-- As in Redis, pcall returns the error of redis.call as a string.
local function with_error_text(is_done, ...)
  local text = not is_done and type((...)) == 'table' and rawget(..., 'err')
  if type(text) == 'string' then return false, text end
  return is_done, ...
end

local function next_of(items, key)
  if type(items) ~= 'table' then checks.refuse_type(items, 1, 'next', 'table') end
  return next(contents[items] or items, key)
end

local is_collector_changed
local function collect_garbage(option, ...)
  is_collector_changed = is_collector_changed or option ~= 'count'
  return collectgarbage(option, ...)
end

-- Garbage counts for the limit of memory, so each script begins with the default settings of Lua.
local function reset_collector()
  collectgarbage('setpause', 200)
  collectgarbage('setstepmul', 200)
  collectgarbage('restart')
  is_collector_changed = false
end

local globals = {
  cjson = read_only(cjson), cmsgpack = read_only(library('message_pack')), bit = read_only(library('bit')),
  struct = read_only(library('struct')), os = read_only({clock = os.clock, time = os.time}),
  string = read_only(string), table = read_only(table), math = read_only(math), coroutine = read_only(coroutine),
  rawset = raw_writer(rawset), setmetatable = raw_writer(setmetatable),
  next = next_of, collectgarbage = collect_garbage,
  pairs = function(items)
    if type(items) ~= 'table' then checks.refuse_type(items, 1, 'pairs', 'table') end
    return contents[items] and next_of or next, items, nil
  end,
  rawget = function(items, key)
    if type(items) ~= 'table' then checks.refuse_type(items, 1, 'rawget', 'table') end
    return rawget(contents[items] or items, key)
  end,
  getmetatable = function(value) if value == cjson.null then return nil else return getmetatable(value) end end,
  pcall = function(...)
    statements = nil
    return with_error_text(unless_ending(pcall(...)))
  end,
  xpcall = function(run, handle)
    statements = nil
    return unless_ending(xpcall(run, function(failure) return ending or handle(failure) end))
  end,
}
for _, name in ipairs({'_VERSION', 'assert', 'error', 'ipairs', 'rawequal', 'select', 'tonumber', 'tostring',
                       'type', 'unpack'}) do
  globals[name] = _G[name]
end
setmetatable(globals, {__index = function(_, name) error(nonexistent(name), 2) end})
local environment = read_only(globals)
globals._G = environment

local function load_text(text, name) -- only text: damaged bytecode could do anything
  if type(text) ~= 'string' then error("bad argument #1 to 'loadstring' (string expected)", 2) end
  if text:byte() == 27 then return nil, 'bytecode is not allowed' end
  statements = nil -- the text can have the name of the script, and other lines
  local run, message = loadstring(text, name)
  if not run then return nil, select(2, unless_ending(false, message)) end
  return setfenv(run, environment)
end
globals.loadstring = load_text
globals.load = function(read, name)
  local parts = {}
  for part in read do
    if part == '' then break end
    parts[#parts + 1] = part
  end
  return load_text(concat(parts), name)
end
debug = nil -- lupa would make a traceback for each error

-- Results: see Returned in messages.py. No metamethod runs here. ---------------------------------------------------------

local kinds, values, count, bytes

local function put(kind, value)
  count, bytes = count + 1, bytes + item_bytes + (type(value) == 'string' and #value or 0)
  if bytes > message_bytes then stop('message') end
  kinds[count], values[count] = kind, value
  return count
end

local function field(value, name, wanted)
  local found = rawget(value, name)
  return type(found) == wanted and found
end

local function flatten(value, depth)
  local kind = type(value)
  if kind == 'string' then return put('$', value) end
  if kind == 'boolean' and version == 3 then return put('#', value and 1 or 0) end
  if kind == 'number' or value == true then return put(':', value == true and 1 or value) end
  if kind ~= 'table' then return put('_', 0) end
  if depth > host.depth_max then return put('-', 'ERR reached lua stack limit') end
  if field(value, 'err', 'string') then return put('-', value.err) end
  if field(value, 'ok', 'string') then return put('+', value.ok) end
  if field(value, 'double', 'number') then return put(',', value.double) end
  local map, set, items = field(value, 'map', 'table'), field(value, 'set', 'table'), 0
  local place = put(map and '%' or set and '~' or '*', 0)
  if map or set then
    for key, one in next, map or set do
      if map and type(key) == 'table' then error('the key of a map in a result must not be a table', 0) end
      flatten(key, depth + 1)
      if map then flatten(one, depth + 1) end
      items = items + (map and 2 or 1)
    end
  else
    while rawget(value, items + 1) ~= nil do
      items = items + 1
      flatten(value[items], depth + 1)
    end
  end
  values[place] = items
end

local function error_text(failure)
  local text = type(failure) == 'table' and field(failure, 'err', 'string')
  if not text then
    text = (type(failure) == 'string' or type(failure) == 'number') and tostring(failure) or 'unknown error'
    if not (text .. ' '):find('^%u[^%l ]* ') then text = 'ERR ' .. text end
  end
  if #text > message_bytes then stop('message') end
  return text
end

-- Requests. Each returns the name of an exceeded limit or nil, and two results. -------------------------------------------

local loaded = {} -- scripts, and the functions of libraries by name
local statements_of = {} -- of scripts. A function always waits, because its variables outlast an error.
local find_statements, SEARCHED_BYTES_MAX = wrapped(host.statement_lines), 64 * 1024

local function guarded(handle)
  return function(...)
    ending, version, registered, statements, unanswered = nil, 2, nil, nil, 0
    reset_json()
    if is_collector_changed then reset_collector() end
    if host.is_late then sethook(function() if host.is_late() then stop('time') end end, '', 100000) end
    local is_done, first, second = pcall(handle, ...)
    sethook()
    kinds, values, globals.KEYS, globals.ARGV = nil, nil, nil, nil
    if not is_done and not ending then pcall(stop, 'memory') end -- the handlers catch all other errors
    if ending == 'aborted' then return nil, '_', {0} end
    return ending, first, second
  end
end

local function load(code, source, is_library)
  local text = source:sub(1, 2) == '#!' and (source:match('\n.*') or '') or source
  local run, message = load_text(is_library and text or 'local KEYS, ARGV = ...; ' .. text, '@user_script')
  if not run then
    return error_text('ERR Error compiling ' .. (is_library and 'function: ' or 'script (new function): ') .. message)
  end
  if not is_library then
    loaded[code], statements_of[code] = run, #text <= SEARCHED_BYTES_MAX and find_statements(dump(run)) or nil
    return nil, {listed = {}}
  end
  registered = {by_name = {}, listed = {}, bytes = 0}
  globals.redis, globals.server = redis_of_libraries, redis_of_libraries
  math.randomseed(0) -- each worker must get the same functions
  local is_done, failure = unless_ending(pcall(run))
  if not is_done then return error_text(registered.objection or failure) end
  if reset_json() then return 'ERR a setting of cjson lasts for one call, so change it in the function' end
  loaded[code] = registered.by_name
  return nil, registered
end

local function run(code, name, keys, arguments, seed)
  local callback = loaded[code]
  if name then callback = callback[name] else globals.KEYS, globals.ARGV = keys, arguments end
  globals.redis, globals.server, statements = redis, redis, statements_of[code]
  math.randomseed(seed)
  local is_done, result = unless_ending(pcall(callback, keys, arguments))
  kinds, values, count, bytes = {}, {}, 0, 0
  if is_done then is_done, result = unless_ending(pcall(flatten, result, 0)) end
  if not is_done then return '-', {error_text(result)} end
  return concat(kinds), values
end

return function(code) return loaded[code] ~= nil end, guarded(load), guarded(run)
