//! Notifies people. A pure planner chooses each step, and one loop carries it out.
//!
//! Stops and requests are *posted*. Several requests can share a message, the *digest*. A message
//! is *outdated* once its request has a later event. Then it is *edited*, *cleared*, or gets a
//! *follow-up*, depending on what the channel can do. The table `announcements` records what each
//! channel was told, so any server can continue.
//!
//! | module | content |
//! |---|---|
//! | `plan` | **start here**: the priorities that choose the next step |
//! | `state` | what the planner knows, and how events and sent messages change that |
//! | `stop_queue`, `allowance`, `recipients` | parts of the state |
//! | `run` | the loop: read, plan, send, record |
//! | `read`, `source`, `drafts`, `texts` | read the logs and the table, and say what happened |
//! | `sender`, `post`, `follow_ups`, `outdated` | carry out the steps |
//! | `blocking` | keeps a large message from delaying other tasks |
//!
//! The first three rows have no I/O and no clock, and `model_tests` explores them.

mod allowance;
mod blocking;
mod drafts;
mod follow_ups;
#[cfg(test)]
mod model_tests;
mod outdated;
mod plan;
#[cfg(test)]
mod plan_tests;
mod post;
mod read;
mod recipients;
mod run;
mod sender;
mod source;
mod state;
mod stop_queue;
#[cfg(test)]
mod test_util;
mod texts;
