//! Renders a page of nodes. A heavy one is written part by part, while the client reads it.

use apelora_store::{NodeColumn, NodePage, NodeParts, NodeRow, StoreError};
use axum::body::Body;
use futures_util::stream;
use tracing::warn;

use super::render::{self, NodeWriter, RenderContext, Selection};
use crate::response::Success;

/// The most bytes that are reserved for each node before it is written.
const NODE_SIZE_MAX: usize = 8_192;

/// Returns the response. `link` is the link to the next page, up to the value of its marker.
pub(crate) fn render(
    page: NodePage,
    selection: &Selection,
    context: &RenderContext<'_>,
    link: String,
    limit: usize,
) -> Success {
    let mut text = PageText { out: b"{\"nodes\": [".to_vec(), last_uuid: None, link };
    match page {
        NodePage::Whole(rows) => {
            text.add(&NodeWriter::new(selection, context), &rows);
            Success::json(text.finish(rows.len() == limit))
        }
        NodePage::InParts(parts) => Success::streamed_json(streamed(parts, text, selection.clone(), context)),
    }
}

fn streamed(parts: NodeParts, text: PageText, selection: Selection, context: &RenderContext<'_>) -> Body {
    let RenderContext { caller, version, base, host, show_own_reservation } = *context;
    let (caller, base, host) = (caller.clone(), base.to_owned(), host.to_owned());
    let add = move |text: &mut PageText, rows: &[NodeRow]| {
        let context =
            RenderContext { caller: &caller, version, base: &base, host: &host, show_own_reservation };
        text.add(&NodeWriter::new(&selection, &context), rows);
    };
    Body::from_stream(stream::try_unfold(Some((parts, text, add)), |state| async move {
        let Some((mut parts, mut text, add)) = state else { return Ok::<_, StoreError>(None) };
        // The status is sent already. An error ends the connection, so the client cannot take the page for complete.
        let rows =
            parts.next_part().await.inspect_err(|error| warn!(?error, "a page of nodes was broken off"))?;
        Ok(Some(match rows {
            Some(rows) => {
                add(&mut text, &rows);
                (std::mem::take(&mut text.out), Some((parts, text, add)))
            }
            None => (text.finish(parts.is_full()), None),
        }))
    }))
}

/// The JSON text of a page.
struct PageText {
    /// What is written and not yet sent.
    out: Vec<u8>,
    last_uuid: Option<String>,
    link: String,
}

impl PageText {
    fn add(&mut self, writer: &NodeWriter<'_>, rows: &[NodeRow]) {
        for (i, row) in rows.iter().enumerate() {
            // Nodes are of much the same size, so the buffer seldom has to move again.
            match i {
                0 => self.out.reserve(4_096),
                1 => self.out.reserve(self.out.len().min(NODE_SIZE_MAX) * rows.len()),
                _ => {}
            }
            if i > 0 || self.last_uuid.is_some() {
                self.out.extend_from_slice(b", ");
            }
            writer.write(&mut self.out, row);
        }
        if let Some(last) = rows.last() {
            self.last_uuid = Some(last.text(NodeColumn::Uuid).unwrap_or_default().to_owned());
        }
    }

    /// Ends the text. As in Ironic, a full page gets the link even if it is the last.
    fn finish(mut self, is_full: bool) -> Vec<u8> {
        self.out.push(b']');
        if let Some(marker) = self.last_uuid.filter(|_| is_full) {
            self.out.extend_from_slice(b", \"next\": ");
            render::write_text(&mut self.out, &(self.link + &marker));
        }
        self.out.push(b'}');
        self.out
    }
}
