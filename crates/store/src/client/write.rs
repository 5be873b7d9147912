//! Writes that share one round trip.

use futures_util::future::poll_immediate;
use tokio_postgres::{Error, Statement};

use super::rows::{self, Array};
use crate::Connection;

/// A prepared statement with its parameters. Sending it needs no response from PostgreSQL and takes
/// no lock, so a later statement, such as COMMIT, cannot overtake it.
pub(crate) struct Write<'a> {
    statement: Statement,
    parameters: Vec<Array<'a>>,
}

impl<'a> Write<'a> {
    pub(crate) fn new(statement: &Statement, parameters: Vec<Array<'a>>) -> Self {
        Self { statement: statement.clone(), parameters }
    }

    /// Both writes as one `statement`, which takes the parameters of `self` and then of `next`.
    pub(crate) fn merge(mut self, next: Self, statement: &Statement) -> Self {
        self.parameters.extend(next.parameters);
        Self::new(statement, self.parameters)
    }

    async fn execute(&self, connection: &Connection) -> Result<u64, Error> {
        connection.execute(&self.statement, &rows::parameters(&self.parameters)).await
    }
}

/// Sends the writes in order, and returns a future for their responses. That future fails with the
/// first write that PostgreSQL refuses.
///
/// # Errors
///
/// If a write could not be sent. The earlier writes were sent, so the transaction must not commit.
pub(super) async fn send_all(
    connection: &Connection,
    writes: &[Write<'_>],
) -> Result<impl Future<Output = Result<(), Error>>, Error> {
    let mut responses = Vec::new();
    for write in writes {
        let mut response = Box::pin(write.execute(connection));
        // tokio-postgres queues a prepared statement for the connection at the first poll.
        match poll_immediate(&mut response).await {
            None => responses.push(response),
            Some(Ok(_)) => {}
            Some(Err(error)) => return Err(error),
        }
    }
    Ok(async move {
        for response in responses {
            response.await?;
        }
        Ok(())
    })
}

/// Sends the writes in order, and waits for their responses.
pub(crate) async fn execute_all(
    connection: &Connection,
    writes: &[Write<'_>],
) -> Result<(), Error> {
    send_all(connection, writes).await?.await
}
