//! The bounds that nodes and tools share: of events, definitions and their faults.

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

pub const EVENT_BYTES_MAX: usize = MIB;
/// Maximum size of a short text: a title, a player's display name, the reason for
/// cancelling a hunt or disqualifying a player.
pub const TEXT_BYTES_MAX: usize = KIB;
/// Maximum size of an answer to a clue as it is typed, by a player or in a definition.
pub const TYPED_ANSWER_BYTES_MAX: usize = 4 * KIB;
/// Maximum size of a right answer that gets further spellings.
pub const SPELLED_ANSWER_BYTES_MAX: usize = 128;
/// Maximum number of spellings that are added to one right answer.
pub const SPELLINGS_PER_ANSWER_MAX: usize = 15;
/// Number of answers in a definition beyond which no spellings are added. Their hashes fit between
/// [`EVENT_BYTES_MAX`] and [`DEFINITION_BYTES_MAX`].
pub const SPELLED_DEFINITION_ANSWERS_MAX: usize = 15_000;
/// Maximum number of spellings that one batch makes a node hold.
pub const SPELLINGS_PER_BATCH_MAX: usize = 60_000;
/// Maximum size of the text of an announcement.
pub const ANNOUNCEMENT_BYTES_MAX: usize = 4 * KIB;
/// Maximum number of keys in an event's metadata.
pub const METADATA_KEYS_MAX: usize = 16;
/// Maximum size of the keys and values of an event's metadata together.
pub const METADATA_BYTES_MAX: usize = 4 * KIB;
/// Maximum size of the salt of a clue's answers, which is hashed with every attempt.
pub const ANSWER_SALT_BYTES_MAX: usize = 64;
/// Maximum size of a hunt's definition in a response. It can be larger than the one that
/// was sent, because the hash of a short answer is many times as long as the answer.
pub const DEFINITION_BYTES_MAX: usize = MIB + MIB / 2;
/// Maximum size of an id: of a session, hunt, player, clue, treasure, hint, or custom type.
pub const ID_BYTES_MAX: usize = huntlog_ids::ID_BYTES_MAX;
/// Maximum size of one batch in the log's own encoding. The encoded batch is usually smaller
/// than the request, but can be larger: short answers in a definition become hashes, and an
/// attempt is logged both as typed and normalised. So the size is checked again after encoding.
pub const COMMAND_BYTES_MAX: usize = BATCH_BYTES_MAX + REQUEST_OVERHEAD_BYTES_MAX;
/// Maximum size of all events of one batch together.
pub const BATCH_BYTES_MAX: usize = 4 * MIB;
/// Maximum size of a request without its events: the expected revisions (an id, a number
/// and their framing each), the session, and room for future fields.
pub const REQUEST_OVERHEAD_BYTES_MAX: usize = MIB;
/// Maximum number of faults reported per request. Further ones are dropped.
pub const FAULTS_MAX: usize = 256;
/// Maximum size of the path or the text of one fault, which can quote the request.
pub const FAULT_TEXT_BYTES_MAX: usize = 256;
