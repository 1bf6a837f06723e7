//! Admission control: the limits on connections, quotas, appends in flight and buffered
//! responses. A request over a limit is rejected at once, except that reads queue first.

mod budgets;
mod capacity;
mod connection_appends;
mod message_budget;
mod page_queue;
mod quota;
mod slots;
mod unsent_bytes;

pub(crate) use budgets::RequestBudgets;
pub(crate) use capacity::{Capacity, TooFewDescriptors};
pub(crate) use connection_appends::{ConnectionAppends, CountedAppend};
pub(crate) use message_budget::{MessageBudget, shrink};
pub(crate) use page_queue::{
    PageBudget, PageQueue, PageQueueWatch, PageStream, Stopped, page_queue,
};
pub(crate) use quota::{LIMITS, Quotas, SubscriptionPermit};
pub(crate) use slots::{ConnectionSlot, ConnectionSlots, OpenRequest, Subscribed, Usage};
pub(crate) use unsent_bytes::UnsentBytes;
