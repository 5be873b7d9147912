//! Spans for OpenTelemetry: one for each call, as a child of the caller's span, and one for each
//! batch of the executor.
//!
//! Spans are independent of the log, so the log level hides none of them. Without an exporter, a
//! call only checks that there is none. Spans hold no names, texts or credentials of callers.

use std::{borrow::Cow, sync::OnceLock};

use futures_util::FutureExt as _;
use http::{HeaderMap, HeaderName};
use opentelemetry::{
    Context, ContextGuard, KeyValue,
    propagation::{Extractor, TextMapPropagator},
    trace::{FutureExt, Link, SpanKind, Status, TraceContextExt, Tracer},
};
use opentelemetry_sdk::{propagation::TraceContextPropagator, trace::SdkTracer};

/// Set once, if spans are exported.
static TRACER: OnceLock<SdkTracer> = OnceLock::new();

/// The gRPC codes that count as errors of a server in OpenTelemetry's conventions: `UNKNOWN`,
/// `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const SERVER_ERROR_CODES: [i32; 6] = [2, 4, 12, 13, 14, 15];

/// `CANCELLED`, for a call whose caller disconnected.
const CANCELLED: i32 = 1;

/// Starts recording spans.
pub fn begin(tracer: SdkTracer) {
    // A process has one server, so nothing sets this twice.
    let _ = TRACER.set(tracer);
}

/// The trace of the current task's call.
pub fn id() -> Option<String> {
    let Trace(context) = Trace::current();
    Some(context?.span().span_context().trace_id().to_string())
}

/// The call that some work is done for, if calls have spans.
#[derive(Clone, Debug, Default)]
pub struct Trace(Option<Context>);

impl Trace {
    /// The call of the current task.
    pub fn current() -> Self {
        if TRACER.get().is_none() {
            return Self(None);
        }
        let context = Context::current();
        Self(context.has_active_span().then_some(context))
    }

    /// Runs a future for this call, in any task.
    pub fn carry<T>(self, work: impl Future<Output = T>) -> impl Future<Output = T> {
        match self.0 {
            Some(context) => work.with_context(context).left_future(),
            None => work.right_future(),
        }
    }

    /// Sets the call of the current thread until the returned value is dropped.
    pub fn attach(&self) -> Option<ContextGuard> {
        self.0.clone().map(Context::attach)
    }

    fn is_sampled(&self) -> bool {
        let Self(context) = self;
        context.as_ref().is_some_and(|context| context.span().span_context().is_sampled())
    }
}

/// A call's span. It ends when this is dropped.
#[derive(Debug)]
pub struct CallSpan {
    trace: Trace,
    code: i32,
}

impl CallSpan {
    /// Starts a span, as a child of the one that the headers name.
    pub fn begin(service: &str, method: &str, headers: &HeaderMap) -> Self {
        let context = TRACER.get().map(|tracer| {
            let caller = TraceContextPropagator::new()
                .extract_with_context(&Context::new(), &Headers(headers));
            let span = tracer
                .span_builder(format!("{service}/{method}"))
                .with_kind(SpanKind::Server)
                .with_attributes([
                    KeyValue::new("rpc.system", "grpc"),
                    KeyValue::new("rpc.service", service.to_owned()),
                    KeyValue::new("rpc.method", method.to_owned()),
                ])
                .start_with_context(tracer, &caller);
            caller.with_span(span)
        });
        Self { trace: Trace(context), code: CANCELLED }
    }

    /// The call, for work that is done for it.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Sets the call's status. Without one, the caller disconnected.
    pub fn ends_with(&mut self, code: i32) {
        self.code = code;
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        let Trace(Some(context)) = &self.trace else { return };
        let span = context.span();
        span.set_attribute(KeyValue::new("rpc.grpc.status_code", i64::from(self.code)));
        if SERVER_ERROR_CODES.contains(&self.code) {
            span.set_status(ERROR_STATUS);
        }
        span.end();
    }
}

/// Reads the trace from the headers. Two different values are ignored.
struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        let mut values = self.0.get_all(key).iter();
        match (values.next(), values.next()) {
            (Some(value), None) => value.to_str().ok(),
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}

/// The log has the details of the error.
const ERROR_STATUS: Status = Status::Error { description: Cow::Borrowed("") };

/// Runs a batch in its own span if one of its calls has a span. The batch's span is a child of the
/// first of them, and linked to all. Each call's span gets an event when the batch starts, which
/// shows how long the call was queued.
pub fn batch<'a, T, E>(
    name: &'static str,
    calls: impl ExactSizeIterator<Item = &'a Trace>,
    work: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T, E>> {
    let Some(context) = begin_batch(name, calls) else { return work.left_future() };
    let traced = work.with_context(context.clone());
    let ended = traced.inspect(move |done| {
        if done.is_err() {
            context.span().set_status(ERROR_STATUS);
        }
        context.span().end();
    });
    ended.right_future()
}

fn begin_batch<'a>(
    name: &'static str,
    calls: impl ExactSizeIterator<Item = &'a Trace>,
) -> Option<Context> {
    let tracer = TRACER.get()?;
    let size = calls.len() as i64;
    let calls: Vec<&Context> =
        calls.filter(|call| call.is_sampled()).filter_map(|call| call.0.as_ref()).collect();
    let first = *calls.first()?;
    let links = calls.iter().map(|call| Link::with_context(call.span().span_context().clone()));
    let span = tracer
        .span_builder(name)
        .with_kind(SpanKind::Internal)
        .with_links(links.collect())
        .with_attributes([KeyValue::new("batch.size", size)])
        .start_with_context(tracer, first);
    let batch = first.with_span(span);
    let of_batch = batch.span().span_context().clone();
    for call in calls {
        call.span().add_event(name, Vec::new());
        call.span().add_link(of_batch.clone(), Vec::new());
    }
    Some(batch)
}
