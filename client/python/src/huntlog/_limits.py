"""The library's bounds, with times in seconds. gRPC sizes its own buffer for each stream."""

# The cluster's limits.
BATCH_EVENTS = 4096
BATCH_BYTES = 4 << 20
BATCH_ACKS = 256
NAME_BYTES = 128
KEY_BYTES = 255
PAGE_ITEMS = 1000
CREDIT = 4096
REASON_BYTES = 200
DELAY = 86_400.0
TRACK_SHARDS = 64

# Appends are combined only up to this size, so the batch also fits once its answers are hashed.
COMBINED_BYTES = 1 << 20
# A producer's unresolved appends, each with an estimate for its future and its timer.
BUFFER_BYTES = 32 << 20
APPEND_OVERHEAD_BYTES = 2048
MESSAGE_BYTES = 32 << 20
LOCATED_HUNTS = 65_536
DISCOVERED_NODES = 32
FILE_BYTES = 1 << 20
# The handlers beyond its concurrency that a worker lets run on after their timeout.
OVERDUE_HANDLERS = 128

# Once a response is this late, the client watches the elections.
WATCH_AFTER = 0.1
# A watch has a deadline, since it would not notice a dead connection. A failed one is paused.
WATCH_TIMEOUT = 10.0
WATCH_PAUSE = 1.0
# The time by which a working node may report an election later than another.
REPORT_LAG = 0.05
# Without an election, only a timeout detects a hung node. The timeout doubles every second time
# that it expires, for links on which even a probe is slow.
ATTEMPT_TIMEOUT = (2.0, 30.0)
# After this time without a response, new calls use a new connection. It is longer than the pauses
# of an idle stream, and shorter than an attempt.
CONNECTION_SILENCE = 1.5
# gRPC does not show whether a message is making progress. So an attempt goes on while its node
# responds to probes, if its request has this size, or if another attempt was slow not long ago.
LARGE_REQUEST_BYTES = 16 << 10
SLOW_NETWORK_MEMORY = 60.0
# The longest deadline that a node accepts.
CALL_TIMEOUT = 300.0
BACKOFF = (0.01, 0.25)
# The time for which a node that does not respond is avoided. It doubles, since a client may
# never be able to reach the address that a leader advertises.
AVOID_SILENT = (2.0, 60.0)
# Attempts wait this long from the start of a name's first look-up, and then try other nodes.
LOOKUP_WAIT = 1.0
# The same for later look-ups. After it, a connection uses the last good addresses.
LOOKUP_WAIT_AGAIN = 0.05
# The least time between two look-ups of a name. It doubles while they fail.
LOOKUP_PAUSE = (0.25, 2.0)
RENEWAL_INTERVAL = 1.0
# One stream to each node renews more often, so that a worker is watching when the election ends.
HEARTBEAT_INTERVAL = 0.35
# An idle subscription or worker hears from its node every second.
PROGRESS_INTERVAL = 1.0
STREAM_SILENCE = 3.0
# The time between two checks for new pools, while a subscription or a worker needs them.
POOLS_INTERVAL = 1.0

assert BATCH_BYTES + APPEND_OVERHEAD_BYTES <= BUFFER_BYTES

# The feature levels of this release, and of the first one whose nodes keep metadata.
LEVEL = 14
LEVEL_OF_METADATA = 13
