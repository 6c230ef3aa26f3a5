//! Atomic batches, and single writes with a condition.

use std::time::Duration;

use quorate_model::{Precondition, RequestKey};
use quorate_proto::{
    registry::{self as pb, write_batch_response::Done},
    request::{AtomicWrites, Write},
    status::Reason,
};
use quorate_registry::{CallerRegistry, Header, WithHeader};
use quorate_state::{AtomicBatch, Condition, Operation};
use tonic::Status;

use super::{batch, response, status};

/// Executes an atomic batch.
pub(super) async fn write_batch(
    registry: &CallerRegistry,
    writes: AtomicWrites,
    time_left: Duration,
) -> Result<pb::WriteBatchResponse, Status> {
    let WithHeader { header, value } = write_all(registry, writes, time_left).await?;
    Ok(pb::WriteBatchResponse {
        header: Some(response::header(header)),
        outcomes: value.into_iter().map(batch::succeeded).collect(),
        atomic: true,
    })
}

/// Executes a conditional write as an atomic batch of one item.
pub(super) async fn write_if(
    registry: &CallerRegistry,
    (write, condition): (Write, Precondition),
    key: Option<RequestKey>,
    time_left: Duration,
) -> Result<(Header, Done), Status> {
    let items = vec![(write, Some(condition))];
    let WithHeader { header, mut value } = write_all(registry, AtomicWrites { items, key }, time_left).await?;
    let done = value
        .pop()
        .ok_or_else(|| Reason::Internal.status("the write has no outcome"))?;
    Ok((header, done))
}

async fn write_all(
    registry: &CallerRegistry,
    AtomicWrites { items, key }: AtomicWrites,
    time_left: Duration,
) -> Result<WithHeader<Vec<Done>>, Status> {
    let now_ms = registry.clock().wall_ms();
    let mut atomic = AtomicBatch {
        key,
        ..AtomicBatch::default()
    };
    for (write, condition) in items {
        let mutation = batch::mutation(write, now_ms);
        let condition = condition.map(|condition| Condition::Instance(mutation.key().clone(), condition));
        atomic.conditions.extend(condition);
        atomic.operations.push(Operation::Mutate(mutation));
    }
    let WithHeader { header, value } = registry
        .writes()
        .write_atomic(atomic, time_left)
        .await
        .map_err(status)?;
    let value = value.into_iter().map(batch::done_to_wire).collect();
    Ok(WithHeader { header, value })
}
