//! Progress commits are piggybacked on entries that are proposed anyway.

use super::*;

#[tokio::test]
async fn a_deferred_command_joins_the_next_entry_or_is_written_on_timeout() {
    let nodes = Nodes::start(1).await;
    let partition = nodes.partition(nodes.leader());
    let write = async |name, delay_max| {
        let written = tokio::time::timeout(
            TIMEOUT,
            partition.write_piggybacked(opening(name), delay_max),
        );
        written.await.expect("in time").expect("applied");
        partition.replica().tail().mark().next_index
    };

    let alone = write("alone", limits::PROGRESS_INTERVAL).await;
    let carrier = async {
        // By now the proposer would have taken a command that had woken it.
        tokio::time::sleep(limits::PROGRESS_INTERVAL).await;
        write("carrier", Duration::ZERO).await
    };
    let indexes = tokio::join!(write("rider", 2 * TIMEOUT), carrier);
    assert_eq!(indexes, (alone + 1, alone + 1));
    nodes.stop_all().await;
}
