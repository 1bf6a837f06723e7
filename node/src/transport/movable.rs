//! Tasks that can move to the read pool (I45).
//!
//! hyper serves each HTTP/2 request, and each HTTP/1 connection, in a task. It spawns the task
//! before anything is known about the request. So every such task starts on the main runtime, and
//! moves once it turns out to serve a read. The handler, the encoding of the response and, with
//! HTTP/1, the writes to the socket all move with the task.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::errors::ApiError;
use crate::platform::Threads;
use crate::routing::NodeContext;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Runtime {
    Main,
    ReadPool,
}

struct Placement {
    current: Runtime,
    wanted: Cell<Runtime>,
}

tokio::task_local! {
    static PLACEMENT: Placement;
}

type Task = BoxFuture<'static, ()>;

/// An executor whose tasks can call [`move_to_read_pool`].
#[derive(Clone)]
pub(crate) struct MovableTasks {
    pub(crate) read_pool: Threads,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for MovableTasks {
    fn execute(&self, task: F) {
        tokio::spawn(run(task.boxed(), self.read_pool.clone()));
    }
}

async fn run(mut task: Task, read_pool: Threads) {
    while let Some(reading) = run_on(Runtime::Main, task).await
        && let Ok(Some(returned)) = read_pool.spawn(run_on(Runtime::ReadPool, reading)).await
    {
        task = returned;
    }
}

/// Polls `task` until it ends. Returns the task earlier if it wants the other runtime.
async fn run_on(current: Runtime, mut task: Task) -> Option<Task> {
    let wants_to_move = poll_fn(|context| match task.poll_unpin(context) {
        Poll::Ready(()) => Poll::Ready(false),
        Poll::Pending if PLACEMENT.with(|own| own.wanted.get()) != current => Poll::Ready(true),
        Poll::Pending => Poll::Pending,
    });
    let wanted = Cell::new(current);
    let wants_to_move = PLACEMENT.scope(Placement { current, wanted }, wants_to_move);
    wants_to_move.await.then_some(task)
}

/// Asks for the calling task to run on `runtime`, and is ready if it does. A task that cannot move, as
/// in a test of a single service, counts as being there.
fn poll_move_to(runtime: Runtime) -> Poll<()> {
    let has_to_move = PLACEMENT.try_with(|own| {
        own.wanted.set(runtime);
        own.current != runtime
    });
    // No waker is needed, because `run` polls the task again after the move.
    if has_to_move == Ok(true) {
        Poll::Pending
    } else {
        Poll::Ready(())
    }
}

async fn move_to(runtime: Runtime) {
    poll_fn(|_| poll_move_to(runtime)).await;
}

/// Continues the calling task in the read pool, after the reads that wait there.
///
/// # Errors
/// When the pool's queue is full.
pub(crate) async fn move_to_read_pool(context: &NodeContext) -> Result<(), ApiError> {
    let current = PLACEMENT.try_with(|own| own.current);
    if current == Ok(Runtime::Main) && !planted!(ReadsOnMainRuntime) {
        let _queued = context.budgets().queue_for_read_pool()?;
        move_to(Runtime::ReadPool).await;
    }
    Ok(())
}

/// Moves the task of a client's connection to the read pool for its end. Closing a socket is costly,
/// and thousands of readers can leave at once.
pub(super) fn poll_move_to_close() -> Poll<()> {
    poll_move_to(Runtime::ReadPool)
}

/// One request of an HTTP/1 connection. The next request can be an append, so the connection
/// returns to the main runtime when this is dropped.
pub(super) struct Http1Request(());

impl Http1Request {
    pub(super) async fn begin() -> Self {
        // hyper can reach the next request in the same poll that ends a read.
        move_to(Runtime::Main).await;
        Self(())
    }
}

impl Drop for Http1Request {
    fn drop(&mut self) {
        let _ = poll_move_to(Runtime::Main);
    }
}
