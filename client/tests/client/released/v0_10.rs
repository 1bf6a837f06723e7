//! A frozen program: what v0.10.0 added.

use std::time::Duration;

use huntlog_client::{
    CallError, Client, Layout, Pool, Track, layout_of, limits, narrow_filter_in, proto,
};

pub async fn grow(c: &Client) -> Result<Option<proto::Filter>, CallError> {
    let _: proto::SetPlacementResponse = c.set_placement(3_u32, Some(Duration::ZERO)).await?;
    let _: proto::GetPlacementResponse = c.placement().await?;
    let _: proto::AddPoolResponse = c.add_pool("gps", limits::PARTITIONS, false).await?;
    let layout: Layout = c.layout().await?;
    let _: [u32; 3] = [layout.original, layout.total(), layout.partition_of("h").0];
    let _: Option<std::ops::Range<u32>> = layout.pool("gps").map(Pool::partitions);
    let _: Vec<(String, u32, u32)> = layout
        .pools
        .into_iter()
        .map(|it| (it.name, it.first, it.count))
        .collect();
    let layout: Layout = layout_of(&c.status().await?);
    Ok(narrow_filter_in(&proto::Filter::default(), 0_u32, &layout))
}

pub async fn shard(c: &Client) -> Result<String, CallError> {
    let _: Track = c.create_track("gps", "h", limits::TRACK_SHARDS).await?;
    let track: Track = c.track("gps", "h").await?;
    let _: (u32, &[String]) = (track.shards(), track.hunts());
    Ok(track.hunt_of("ada").to_owned())
}
