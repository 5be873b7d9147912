//! A backend that deletes workspaces, and asks before it does.
//!
//! ```sh
//! make run            # in another terminal: the authority, with a token for this backend
//! cargo run --example workspace_server -- http://127.0.0.1:50051 TOKEN_FILE
//! curl -X DELETE -H 'authorization: Bearer sam-secret' http://127.0.0.1:8081/workspaces/w1
//! ```

use std::{collections::BTreeSet, sync::Arc};

use approval_client::{
    Gate, Operation, User,
    layer::{GateLayer, Gating, RequestPermit},
};
use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{Method, StatusCode, header::AUTHORIZATION, request::Parts},
    middleware::{Next, from_fn},
    response::Response,
    routing::{delete, get},
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(authority), Some(token_file)) = (arguments.next(), arguments.next()) else {
        return Err("usage: workspace_server AUTHORITY_URL TOKEN_FILE".into());
    };
    let gate = Gate::connect(authority, token_file).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8081").await?;
    axum::serve(listener, app(gate, ["w1", "w2", "w3"])).await?;
    Ok(())
}

/// The names of the workspaces.
type Workspaces = Arc<Mutex<BTreeSet<String>>>;

/// The server's routes. One layer gates all of them, so that nobody forgets a new route.
pub fn app<'n>(gate: Gate, names: impl IntoIterator<Item = &'n str>) -> Router {
    let workspaces: BTreeSet<String> = names.into_iter().map(str::to_owned).collect();
    Router::new()
        .route("/workspaces", get(list))
        .route("/workspaces/{id}", delete(remove))
        .with_state(Arc::new(Mutex::new(workspaces)))
        .layer(GateLayer::new(gate, operation))
        // The last layer runs first. Whom it refuses costs no approval, and asks nobody for one.
        .layer(from_fn(authenticate_and_authorise))
}

/// Sam may delete workspaces, Kim may only list them. A real server asks its identity provider.
async fn authenticate_and_authorise(
    mut request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    let credential = request.headers().get(AUTHORIZATION).map(|value| value.as_bytes());
    let (user, may_delete) = match credential {
        Some(b"Bearer sam-secret") => ("sam@example.com", true),
        Some(b"Bearer kim-secret") => ("kim@example.com", false),
        _ => return Err(StatusCode::UNAUTHORIZED),
    };
    if request.method() != Method::GET && !may_delete {
        return Err(StatusCode::FORBIDDEN);
    }
    request.extensions_mut().insert(User::named(user));
    Ok(next.run(request).await)
}

/// The operation that a request wants, if it needs an approval.
fn operation(request: &Parts) -> Gating {
    if request.method != Method::DELETE {
        return Gating::Ungated;
    }
    let id = request.uri.path().strip_prefix("/workspaces/");
    let (Some(id), Some(user)) = (id, request.extensions.get::<User>()) else {
        return Gating::Invalid("only users can delete, and only workspaces".to_owned());
    };
    let Ok(id) = percent_decode_str(id).decode_utf8() else {
        return Gating::Invalid("the workspace's id is not UTF-8".to_owned());
    };
    let reason = request.headers.get("x-reason").and_then(|reason| reason.to_str().ok());
    let operation = Operation::new(id, "delete_workspace", user.clone());
    Gating::Gated(operation.reason(reason.unwrap_or_default()))
}

async fn list(State(workspaces): State<Workspaces>) -> String {
    let workspaces = workspaces.lock();
    workspaces.iter().fold(String::new(), |list, id| list + id + "\n")
}

/// Deletes the workspace that was approved: its id comes from the gate's permit, and from
/// nowhere else.
async fn remove(
    State(workspaces): State<Workspaces>,
    Extension(permit): Extension<RequestPermit>,
) -> StatusCode {
    let Some(allowed) = permit.take() else { return StatusCode::CONFLICT };
    let mut workspaces = workspaces.lock();
    if workspaces.remove(allowed.operation.workspace_id()) {
        StatusCode::OK
    } else {
        StatusCode::NOT_FOUND
    }
}
