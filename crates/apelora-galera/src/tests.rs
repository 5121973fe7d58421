//! Table tests. `tests/model` checks the protocol as a whole.

mod admission;
mod consent;
mod formats;
mod recovery;
mod site;
