//! A frozen program: what v0.14.0 added.

use huntlog_client::proto;

pub fn lost_solves(response: &proto::WhatIfResponse) -> Option<u64> {
    response.lost_solve_count
}
