-- One turn of wrk:  wrk ... -s turn.lua URL -- SECONDS CONNECTIONS-PER-THREAD [NODES-PER-THREAD]
--
-- wrk drops the requests that are in flight when it ends, which costs a slow server a large part of its count. So a
-- connection stops sending after SECONDS, and each thread prints `drained` when it has all its answers. The caller then
-- interrupts wrk, which prints the result as JSON.
--
-- With NODES-PER-THREAD, each thread has one connection and nodes of its own, which it sets and unsets one after the
-- other. So every request is a change, and the turn leaves no node in maintenance.

local ffi = require("ffi")
ffi.cdef([[
  struct timespec { long seconds, nanoseconds; };
  int clock_gettime(int clock, struct timespec *time);
]])
local MONOTONIC, time = 1, ffi.new("struct timespec")

local function now()
  ffi.C.clock_gettime(MONOTONIC, time)
  return tonumber(time.seconds) + tonumber(time.nanoseconds) / 1e9
end

wrk.headers["Accept"] = "application/json"
wrk.headers["X-OpenStack-Ironic-API-Version"] = "1.115"

local threads = {}

function setup(thread)
  thread:set("number", #threads)
  table.insert(threads, thread)
end

local seconds, sending
local requests, position = {}, 0

local function add_changes(node)
  local path = string.format("/v1/nodes/%08x-0000-4000-8000-000000000000/maintenance", node)
  local headers = { ["Content-Type"] = "application/json" }
  for name, value in pairs(wrk.headers) do headers[name] = value end
  table.insert(requests, wrk.format("PUT", path, headers, '{"reason": "Disk 3 has bad sectors"}'))
  table.insert(requests, wrk.format("DELETE", path))
end

function init(arguments)
  seconds, sending = tonumber(arguments[1]), tonumber(arguments[2])
  local nodes = tonumber(arguments[3])
  if nodes then
    for node = 1, nodes do add_changes(number * nodes + node) end
    -- Not for reads, because wrk copies every body for this function.
    response = function() position = (position + 1) % #requests end
  else
    requests[1] = wrk.format()
  end
end

-- wrk calls it after each answer, and once before the start.
function request()
  ended = now()
  began = began or ended
  local is_unset = position % 2 == 1
  if is_unset or ended - began < seconds then return requests[position + 1] end
  sending = sending - 1
  if sending == 0 then
    io.write("drained\n")
    io.flush()
  end
  return ""
end

function done(summary, latency)
  local first, last, errors = math.huge, 0, summary.errors
  for _, thread in ipairs(threads) do
    first, last = math.min(first, thread:get("began")), math.max(last, thread:get("ended"))
  end
  io.write(string.format(
    '{"requests": %d, "seconds": %f, "p99": %f, "refused": %d, "broken": %d}\n',
    summary.requests, last - first, latency:percentile(99) / 1e6, errors.status,
    errors.connect + errors.read + errors.write + errors.timeout
  ))
end
