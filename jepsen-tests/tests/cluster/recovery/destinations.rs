//! Backups and restores land where the operator expects them, and stay usable for the service.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, chown};

use huntlog_jepsen::{Cluster, binary};
use tokio::process::Command;

use super::stored::{files, with_fixture};
use super::{back_up, dry_run, play, restore, text};
use crate::support::{Answer, huntctl_on, succeed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_destination_that_looks_remote_is_refused() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let working = cluster.dir().join("working");
    fs::create_dir(&working).expect("made");
    let run = async |destination: &str| {
        let mut command = huntctl_on(&cluster, "-o json backup");
        Answer::of(command.arg(destination).current_dir(&working)).await
    };
    let ip = &cluster.nodes()[0].spec().ip;
    let (url, login) = (format!("s3://{ip}/path"), format!("ops@{ip}:backups"));
    run(&url).await.misused("looks remote");
    run(&login).await.misused("looks remote");
    assert_eq!(fs::read_dir(&working).expect("there").count(), 0);

    let local = working.join(&login);
    let done = run(&format!("./{login}")).await.done();
    assert_eq!(done["directory"], text(&local));

    let lock = File::open(&local).expect("there");
    lock.lock().expect("locked");
    back_up(&cluster, &local, &[]).await.misused("in use");
}

#[tokio::test]
async fn a_restore_into_a_relative_data_dir_warns_and_prints_the_absolute_path() {
    let (cluster, backup) = with_fixture();
    let mut command = Command::new(binary("huntlog-node").expect("built"));
    command
        .current_dir(cluster.dir())
        .env("HUNTLOG_NODE__DATA_DIR", "target")
        .args(["restore", "--from", text(&backup), "--config"])
        .arg(cluster.nodes()[0].spec().config_file());
    let output = succeed(command).await;
    let target = cluster.dir().join("target");
    assert!(target.join("data-version").exists());
    assert!(String::from_utf8_lossy(&output.stdout).contains(text(&target)));
    Answer::from(output).done_saying("relative");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn files_that_root_writes_belong_to_the_owner_of_their_directory() {
    const SERVICE: u32 = 65_534;
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let home = cluster.dir().join("service");
    fs::create_dir(&home).expect("made");
    chown(&home, Some(SERVICE), Some(SERVICE)).expect("this test needs root");
    let (plain, rotated) = (home.join("new/plain"), home.join("rotated"));
    for hunt in ["first", "second"] {
        play(&cluster, hunt).await;
        for (dir, flags) in [(&plain, &[][..]), (&rotated, &["--keep", "2"])] {
            back_up(&cluster, dir, flags).await.done();
            dry_run(&[dir], &["--record"]).await.done();
        }
    }
    cluster.node(1).stop().await.expect("stopped");
    let data_dir = cluster.node(1).spec().data_dir();
    fs::remove_dir_all(&data_dir).expect("removed");
    fs::create_dir(&data_dir).expect("made");
    chown(&data_dir, Some(SERVICE), Some(SERVICE)).expect("changed");
    restore(&mut cluster, 1, &plain, &[]).await.done();

    for dir in [&home, &data_dir] {
        for file in files(dir).keys() {
            for path in file.ancestors().take_while(|it| it.starts_with(dir)) {
                let found = path.metadata().expect("there");
                assert_eq!((found.uid(), found.gid()), (SERVICE, SERVICE), "{path:?}");
            }
        }
    }
}
