//! `/v2/keys` (etcd v3.5.17 `v2http/client.go` keysHandler).

use super::answer::{json_text, key_refusal, number, refusal, rejection};
use super::form::{self, FORM_BYTES_MAX, Form};
use super::request::{KeysRequest, asked};
use super::{Api, Call};
use crate::actors::handle::Node as _;
use crate::actors::handle::tree::{Events, Refusal, Told};
use crate::grpc::admission::{AdmissionError, Flow, Permit, Upload};
use axum::body::{Body, Bytes, HttpBody as _};
use axum::http::{Method, Request, Response, StatusCode};
use futures_util::future::select;
use futures_util::{StreamExt as _, stream};
use rusd_base::clock::{Clock as _, SystemClock};
use rusd_cluster::lifecycle::{Availability, Lifecycle};
use rusd_cluster::v2::{Action, Code, Error, Event, Image, Time, Watch};
use rusd_mvcc::ReadCost;
use rusd_obs::metrics::metrics;
use rusd_pb::etcdserverpb as rpc;
use rusd_transport::app::PeerInfo;
use rusd_transport::http1::Ended;
use std::sync::Arc;

/// Memory of a node in a response beside its path and value: its view, and the names in JSON.
const NODE_OVERHEAD_BYTES: u64 = 256;

/// An event, and its JSON with a line feed.
type Rendered = (Arc<Event>, Vec<u8>);

fn render(event: Arc<Event>, brief: bool) -> Rendered {
    let writes = [Action::Set, Action::CompareAndSwap, Action::Create, Action::Update];
    let mut body = event.client_json(brief && writes.contains(&event.action));
    body.push(b'\n');
    (event, body)
}

impl Api {
    /// `key` is what stands behind `/v2/keys`.
    pub(super) async fn keys(
        &self,
        call: &Call,
        key: &[u8],
        mut request: Request<Body>,
    ) -> Response<Body> {
        let ended = Ended::wait(request.extensions());
        let peer = request.extensions().get::<PeerInfo>().cloned();
        let flow = Flow::new(None, peer.as_ref(), key);
        // The text and its values are in memory together.
        let announced = request.body().size_hint();
        let bytes = announced.exact().unwrap_or(u64::MAX).min(FORM_BYTES_MAX as u64);
        let mut upload =
            Upload::new(&self.admission, peer.as_ref(), announced.lower(), 2 * bytes as usize);
        if let Err(error) = form::receive(&mut request, &mut upload).await {
            return rejection(error);
        }
        let asked = Form::read(request)
            .await
            .map_err(|why| Error::new(Code::InvalidForm, why.as_bytes(), 0))
            .and_then(|form| asked(&call.method, key, &form, SystemClock.unix()));
        let KeysRequest { request, brief } = match asked {
            Ok(asked) => asked,
            Err(error) => return refusal(&error),
        };
        if !self.users().may_use_key(call, key, request.recursive).await {
            return refusal(&Error::new(Code::Unauthorized, b"Insufficient credentials", 0));
        }
        let is_quorum = call.method == Method::GET && request.quorum;
        let method = if is_quorum { "QGET" } else { call.method.as_str() };
        let failed = |why| {
            let response = key_refusal(why);
            let status = response.status();
            metrics().http_failed.with_label_values(&[method, status.as_str()]).inc();
            response
        };
        if request.wait {
            let watch = Watch {
                path: request.path,
                recursive: request.recursive,
                stream: request.stream,
                since: request.since,
            };
            if let Err(error) = self.node.state().require_active() {
                return failed(&Refusal::Member(error));
            }
            return match self.node.tree.watch_tree(watch).await {
                Ok(events) => self.watched(events, request.stream, ended),
                Err(why) => failed(&why),
            };
        }
        metrics().http_received.with_label_values(&[method]).inc();
        let begun = SystemClock.now();
        let executed = match call.reads() {
            true => self.read(flow, request, is_quorum).await,
            false => self.write(flow, request, brief).await,
        };
        match executed {
            Ok(Ok((rendered, permit))) => {
                let took = SystemClock.now().duration_since(begun).as_secs_f64();
                metrics().http_duration.with_label_values(&[method]).observe(took);
                self.respond(rendered, permit)
            }
            Ok(Err(why)) => failed(&why),
            Err(error) => {
                let response = rejection(error);
                let status = response.status();
                metrics().http_failed.with_label_values(&[method, status.as_str()]).inc();
                response
            }
        }
    }

    /// Admits and executes a read, from this member's tree or, if `is_quorum`, through the log.
    async fn read(
        &self,
        flow: Flow,
        request: rpc::Request,
        is_quorum: bool,
    ) -> Result<Told<(Rendered, Permit)>, AdmissionError> {
        let (path, recursive) = (request.path.clone(), request.recursive);
        let image = match is_quorum {
            true => self.node.tree.tree_image().await,
            false => self.node.tree.open_tree(path.clone(), recursive).await,
        };
        let image = match image {
            Ok(image) => image,
            Err(why) => return Ok(Err(why)),
        };
        let estimate = move |(image, path): &(Image, Bytes), nodes_max| {
            let (keys, bytes) = image.measure(path, recursive, nodes_max)?;
            // The text grows by doubling.
            let memory_bytes = keys * NODE_OVERHEAD_BYTES + 2 * bytes;
            Some(ReadCost { keys, scanned_bytes: memory_bytes, memory_bytes })
        };
        let subject = (image, path);
        let cost = self.admission.estimate(&flow, &subject, estimate).await?;
        let permit = self.admission.admit_read(flow, cost).await?;

        let rendered = if is_quorum {
            let request = rpc::Request { method: "QGET".to_owned(), ..request };
            let event = self.node.tree.apply_to_tree(request).await;
            permit.read(move || Ok(render(event?, false))).await?
        } else {
            let ((image, path), now) = (subject, Time::of_day(SystemClock.unix()));
            permit.read(move || Ok(render(image.get(&path, recursive, now)?.into(), false))).await?
        };
        Ok(rendered.map(|rendered| (rendered, permit)))
    }

    /// Admits and executes a write. Its response repeats the value.
    async fn write(
        &self,
        flow: Flow,
        request: rpc::Request,
        brief: bool,
    ) -> Result<Told<(Rendered, Permit)>, AdmissionError> {
        let bytes = prost::Message::encoded_len(&request) as u64;
        let response = ReadCost { memory_bytes: bytes, ..ReadCost::default() };
        let permit = self.admission.admit_write(flow, bytes, response).await?;
        let event = self.node.tree.apply_to_tree(request).await;
        Ok(event.map(|event| (render(event, brief), permit)))
    }

    fn respond(&self, (event, body): Rendered, mut permit: Permit) -> Response<Body> {
        permit.executed(body.capacity() as u64);
        let is_new = event.action == Action::Create
            || event.action == Action::Set && event.prev_node.is_none();
        let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
        let mut response = json_text(status, body);
        self.position(&mut response, event.etcd_index);
        permit.guard(response, None).map(Body::new)
    }

    /// The events as they come: one, or with `stream` all until the client goes or lags too far.
    fn watched(
        &self,
        events: Events,
        stream: bool,
        ended: impl Future<Output = ()> + Send + 'static,
    ) -> Response<Body> {
        let index = events.index;
        let open = (events, self.node.raft.state().clone());
        let bodies = stream::unfold(Some(open), move |open| async move {
            let (mut events, state) = open?;
            let is_gone = |now: Lifecycle| now.availability() == Availability::Gone;
            let event = tokio::select! {
                biased;
                event = events.events.recv() => event?,
                // The error cuts the response off, as the exit of an etcd would.
                () = state.lifecycle.wait_for(is_gone) => {
                    return Some((Err("the member is gone"), None));
                }
            };
            let mut body = event.client_json(false);
            body.push(b'\n');
            Some((Ok(Bytes::from(body)), stream.then_some((events, state))))
        });
        let stop = self.stopping.clone().given();
        let over = select(Box::pin(ended), Box::pin(stop));
        let bodies = Body::from_stream(bodies.take_until(over));
        let mut response = json_text(StatusCode::OK, bodies);
        self.position(&mut response, index);
        response
    }

    /// Where tree and log are.
    fn position(&self, response: &mut Response<Body>, index: u64) {
        let status = self.node.raft_status();
        number(response, "x-etcd-index", index);
        number(response, "x-raft-index", status.committed_index);
        number(response, "x-raft-term", status.term);
    }
}
