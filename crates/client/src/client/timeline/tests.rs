//! Paging and following, against a member with scripted responses.

use std::{collections::VecDeque, net::TcpListener, sync::Arc};

use parking_lot::Mutex;
use quorate_model::MemberAddress;
use quorate_proto::cluster::governance_server::{Governance, GovernanceServer};
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

use super::*;
use crate::testing::header;

type Reply<T> = Result<Response<T>, Status>;

struct ScriptedMember {
    responses: Mutex<VecDeque<Result<pb::ListEventsResponse, Status>>>,
    /// `after_revision`, `page_token` and `page_size` of each request.
    requests: Mutex<Vec<String>>,
}

#[tonic::async_trait]
impl Governance for ScriptedMember {
    async fn list_events(&self, request: Request<pb::ListEventsRequest>) -> Reply<pb::ListEventsResponse> {
        let request = request.into_inner();
        let after = request.after_revision.unwrap_or(0);
        let line = format!("{after}/{}/{}", request.page_token, request.page_size);
        self.requests.lock().push(line);
        self.responses.lock().pop_front().unwrap().map(Response::new)
    }

    async fn list_callers(&self, _: Request<pb::ListCallersRequest>) -> Reply<pb::ListCallersResponse> {
        Err(Status::unimplemented(""))
    }

    async fn resolve_at(&self, _: Request<pb::ResolveAtRequest>) -> Reply<pb::ResolveAtResponse> {
        Err(Status::unimplemented(""))
    }

    async fn get_service_chart(&self, _: Request<pb::GetServiceChartRequest>) -> Reply<pb::GetServiceChartResponse> {
        Err(Status::unimplemented(""))
    }

    async fn list_service_metrics(
        &self,
        _: Request<pb::ListServiceMetricsRequest>,
    ) -> Reply<pb::ListServiceMetricsResponse> {
        Err(Status::unimplemented(""))
    }
}

fn start(responses: Vec<Result<pb::ListEventsResponse, Status>>) -> (Client, Arc<ScriptedMember>, JoinSet<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address: MemberAddress = listener.local_addr().unwrap().to_string().parse().unwrap();
    let member = Arc::new(ScriptedMember {
        responses: Mutex::new(responses.into()),
        requests: Mutex::default(),
    });
    let serving = Server::builder()
        .add_service(GovernanceServer::from_arc(Arc::clone(&member)))
        .serve_with_incoming(TcpListenerStream::new(listener.try_into().unwrap()));
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { serving.await.unwrap() });
    let client = Client::builder().endpoints([address]).discover(false).build().unwrap();
    (client, member, tasks)
}

fn page(revisions: &[u64], next: &str, last_revision: u64) -> pb::ListEventsResponse {
    let event = |revision| pb::ServiceEvent {
        revision,
        ..pb::ServiceEvent::default()
    };
    pb::ListEventsResponse {
        header: Some(header(7)),
        events: revisions.iter().copied().map(event).collect(),
        filters_applied: true,
        next_page_token: next.to_owned(),
        last_revision,
        ..pb::ListEventsResponse::default()
    }
}

fn revisions(timeline: &Timeline) -> Vec<u64> {
    timeline.events.iter().map(|event| event.revision.get()).collect()
}

#[tokio::test]
async fn pages_are_joined_in_order_up_to_the_limit() {
    let (client, member, _tasks) = start(vec![
        Ok(page(&[8, 9], "a", 10)),
        Ok(page(&[], "b", 11)),
        Ok(page(&[2, 3], "c", 12)),
    ]);
    let query = EventQuery {
        limit: 4,
        ..EventQuery::default()
    };
    let timeline = client.timeline(&query).await.unwrap().value;
    assert_eq!(revisions(&timeline), [2, 3, 8, 9]);
    assert_eq!((timeline.truncated, timeline.last_revision.get()), (true, 10));
    assert_eq!(*member.requests.lock(), ["0//4", "0/a/2", "0/b/2"]);
}

#[tokio::test]
async fn follower_keeps_its_position_through_failures_and_ends_at_a_restore() {
    let mut restored = page(&[30], "", 30);
    restored.header.as_mut().unwrap().epoch = 9;
    let (client, member, _tasks) = start(vec![
        Ok(page(&[4], "", 5)),
        Ok(page(&[6, 7], "a", 6)),
        Err(Reason::Stopping.status("stopping")),
        Ok(page(&[7], "", 9)),
        Ok(page(&[], "", 8)),
        Ok(restored),
    ]);
    let mut follower = client.follow_timeline(EventQuery::default());
    for expected in [vec![4_u64], vec![6, 7], vec![7], vec![]] {
        assert_eq!(revisions(&follower.next().await.unwrap().value), expected);
    }
    assert_eq!(follower.next().await.unwrap_err().reason(), Some(Reason::EpochMismatch));
    let expected = "0//1000 5//1000 5/a/1000 5/a/1000 9//1000 9//1000";
    assert_eq!(member.requests.lock().join(" "), expected);
}
