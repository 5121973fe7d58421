//! Rows, cells and patches of the `nodes` table.

use std::sync::Arc;

use apelora_maintenance::NodeFacts;
use time::PrimitiveDateTime;

use crate::{CellKind, NodeColumn, TextLimit, Unstorable};

/// The value of one column.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum Cell {
    /// SQL null. Columns that were not selected also read as null.
    #[default]
    Null,
    /// An integer.
    Int(i64),
    /// Text.
    Text(String),
    /// A boolean.
    Bool(bool),
    /// A UTC time. Apelora writes whole seconds, but times written by Ironic may have fractions.
    Time(PrimitiveDateTime),
    /// The text of a JSON value, as stored.
    Json(String),
}

impl Cell {
    /// Returns the value as JSON. A time is null.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Int(number) => (*number).into(),
            Self::Bool(truth) => (*truth).into(),
            Self::Text(text) => text.as_str().into(),
            Self::Json(text) => serde_json::from_str(text).unwrap_or_default(),
            Self::Null | Self::Time(_) => serde_json::Value::Null,
        }
    }

    /// Whether the value is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns `Text`, or `Null` for `None`.
    pub fn opt_text(text: Option<impl Into<String>>) -> Self {
        text.map_or(Self::Null, |t| Self::Text(t.into()))
    }

    /// Returns the size of the texts in a row.
    pub(crate) fn text_bytes(row: &[Self]) -> usize {
        row.iter()
            .map(|cell| if let Self::Text(text) | Self::Json(text) = cell { text.len() } else { 0 })
            .sum()
    }

    /// Returns the value if it is a text.
    pub fn as_text(&self) -> Option<&str> {
        if let Self::Text(value) = self { Some(value) } else { None }
    }

    /// Returns the value if it is a boolean.
    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    pub(crate) fn as_int(&self) -> Option<i64> {
        if let Self::Int(value) = self { Some(*value) } else { None }
    }

    pub(crate) fn as_time(&self) -> Option<PrimitiveDateTime> {
        if let Self::Time(value) = self { Some(*value) } else { None }
    }

    pub(crate) fn into_text(self) -> Option<String> {
        match self {
            Self::Text(text) | Self::Json(text) => Some(text),
            _ => None,
        }
    }

    fn fits(&self, kind: CellKind) -> bool {
        matches!(
            (self, kind),
            (Self::Null, _)
                | (Self::Int(_), CellKind::Int)
                | (Self::Text(_), CellKind::Text)
                | (Self::Bool(_), CellKind::Bool)
                | (Self::Time(_), CellKind::Time)
                | (Self::Json(_), CellKind::Json)
        )
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<bool> for Cell {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Cell {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<PrimitiveDateTime> for Cell {
    fn from(at: PrimitiveDateTime) -> Self {
        Self::Time(at)
    }
}

/// Identifies a node by uuid or name, case-sensitive.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum NodeKey {
    /// By `nodes.uuid`, in lower case with dashes.
    Uuid(String),
    /// By `nodes.name`.
    Name(String),
}

/// The selected columns, shared by all rows of a result.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    columns: Vec<NodeColumn>,
    /// For each [`NodeColumn`], its index in `columns`, or [`ABSENT`] if it is not selected.
    indexes: [u8; NodeColumn::ALL.len()],
}

const ABSENT: u8 = u8::MAX;

impl Layout {
    /// Creates a layout of `columns`, ignoring duplicates.
    pub(crate) fn new(columns: &[NodeColumn]) -> Arc<Self> {
        let mut layout =
            Self { columns: Vec::with_capacity(columns.len()), indexes: [ABSENT; NodeColumn::ALL.len()] };
        for column in columns {
            layout.add(*column);
        }
        Arc::new(layout)
    }

    pub(crate) fn columns(&self) -> &[NodeColumn] {
        &self.columns
    }

    fn add(&mut self, column: NodeColumn) {
        if let Some(index) = self.indexes.get_mut(column as usize)
            && *index == ABSENT
        {
            // An index is a `u8`: there are fewer than 255 columns.
            *index = u8::try_from(self.columns.len()).unwrap_or(ABSENT);
            self.columns.push(column);
        }
    }
}

/// A row of `nodes`, with all or some of its columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRow {
    layout: Arc<Layout>,
    cells: Vec<Cell>,
}

impl NodeRow {
    /// Creates a row from cells. If a column is repeated, the last value wins.
    pub fn from_cells(cells: impl IntoIterator<Item = (NodeColumn, Cell)>) -> Self {
        let mut row =
            Self { layout: Layout::new(NodeColumn::ALL), cells: vec![Cell::Null; NodeColumn::ALL.len()] };
        for (column, cell) in cells {
            row.set(column, cell);
        }
        row
    }

    pub(crate) fn new(layout: Arc<Layout>, cells: Vec<Cell>) -> Self {
        debug_assert_eq!(layout.columns.len(), cells.len());
        Self { layout, cells }
    }

    /// The selected columns.
    pub fn columns(&self) -> &[NodeColumn] {
        &self.layout.columns
    }

    /// Returns the value of a column; null if it was not selected.
    pub fn get(&self, column: NodeColumn) -> &Cell {
        let index = self.layout.indexes.get(column as usize).copied().unwrap_or(ABSENT);
        self.cells.get(usize::from(index)).unwrap_or(&Cell::Null)
    }

    /// Returns the value of `column`, or `None` if it is not text.
    pub fn text(&self, column: NodeColumn) -> Option<&str> {
        self.get(column).as_text()
    }

    /// Returns a boolean value.
    pub fn bool(&self, column: NodeColumn) -> Option<bool> {
        self.get(column).as_bool()
    }

    /// Returns the UTC time in `column`, if it holds one.
    pub fn time(&self, column: NodeColumn) -> Option<PrimitiveDateTime> {
        self.get(column).as_time()
    }

    /// Returns an integer value.
    pub fn int(&self, column: NodeColumn) -> Option<i64> {
        self.get(column).as_int()
    }

    /// Returns the text of a JSON value as stored. It may be invalid JSON if another service wrote it.
    pub fn json(&self, column: NodeColumn) -> Option<&str> {
        match self.get(column) {
            Cell::Json(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the row as a JSON object, with the columns' names as keys. Times are null.
    pub fn to_json(&self) -> serde_json::Value {
        self.columns().iter().map(|column| (NodeColumn::name(*column), self.get(*column).to_json())).collect()
    }

    /// Returns the columns that the maintenance planner needs.
    pub fn facts(&self) -> NodeFacts {
        let text = |column| self.text(column).map(str::to_owned);
        NodeFacts {
            uuid: text(NodeColumn::Uuid).unwrap_or_default(),
            name: text(NodeColumn::Name),
            owner: text(NodeColumn::Owner),
            lessee: text(NodeColumn::Lessee),
            maintenance: self.bool(NodeColumn::Maintenance).unwrap_or(false),
            maintenance_reason: text(NodeColumn::MaintenanceReason),
            fault: text(NodeColumn::Fault),
            provision_state: text(NodeColumn::ProvisionState),
            target_provision_state: text(NodeColumn::TargetProvisionState),
            provision_updated_at: self.time(NodeColumn::ProvisionUpdatedAt),
        }
    }

    pub(crate) fn set(&mut self, column: NodeColumn, cell: Cell) {
        let index = self.layout.indexes.get(column as usize).copied().unwrap_or(ABSENT);
        if let Some(slot) = self.cells.get_mut(usize::from(index)) {
            *slot = cell;
        }
    }
}

/// Columns that a patch cannot set, because the store derives their values itself.
const DERIVED_COLUMNS: [NodeColumn; 7] = [
    NodeColumn::Id,
    NodeColumn::Maintenance,
    NodeColumn::MaintenanceReason,
    NodeColumn::Fault,
    NodeColumn::Version,
    NodeColumn::CreatedAt,
    NodeColumn::UpdatedAt,
];

/// New values for some columns of a node.
///
/// A patch cannot set the maintenance flag, its reason or the fault; these come from the maintenance plan.
/// Timestamps come from the stamp of the change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodePatch {
    cells: Vec<(NodeColumn, Cell)>,
}

impl NodePatch {
    /// Creates an empty patch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a column, replacing any value that the patch already has for it.
    pub fn set(&mut self, column: NodeColumn, cell: impl Into<Cell>) {
        let cell = match cell.into() {
            // MariaDB stores no fractions of a second.
            Cell::Time(at) => Cell::Time(at.truncate_to_second()),
            cell => cell,
        };
        match self.cells.iter_mut().find(|(c, _)| *c == column) {
            Some((_, old)) => *old = cell,
            None => self.cells.push((column, cell)),
        }
    }

    /// Sets a column and returns the patch.
    #[must_use]
    pub fn with(mut self, column: NodeColumn, cell: impl Into<Cell>) -> Self {
        self.set(column, cell);
        self
    }

    /// The new value of a column, if the patch sets one.
    pub fn get(&self, column: NodeColumn) -> Option<&Cell> {
        self.cells.iter().find(|(c, _)| *c == column).map(|(_, cell)| cell)
    }

    /// Returns the text that `column` is set to.
    pub fn text(&self, column: NodeColumn) -> Option<&str> {
        self.get(column)?.as_text()
    }

    /// The columns and their new values.
    pub fn cells(&self) -> &[(NodeColumn, Cell)] {
        &self.cells
    }

    /// Whether the patch sets no column.
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Checks that every value fits its column, with the same rules on every engine.
    ///
    /// # Errors
    /// Fails at the first value that does not fit.
    pub fn check(&self) -> Result<(), Unstorable> {
        for (column, cell) in &self.cells {
            let column = *column;
            if DERIVED_COLUMNS.contains(&column) {
                return Err(Unstorable::NotSettable { column });
            }
            if !cell.fits(column.kind()) {
                return Err(Unstorable::WrongKind { column });
            }
            let (Cell::Text(text) | Cell::Json(text)) = cell else { continue };
            if text.contains('\0') {
                return Err(Unstorable::Nul { column });
            }
            match column.text_limit() {
                Some(TextLimit::Chars(limit)) if text.chars().count() > limit => {
                    return Err(Unstorable::TooManyChars { column, limit });
                }
                Some(TextLimit::Bytes(limit)) if text.len() > limit => {
                    return Err(Unstorable::TooManyBytes { column, limit });
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl FromIterator<(NodeColumn, Cell)> for NodePatch {
    fn from_iter<T: IntoIterator<Item = (NodeColumn, Cell)>>(cells: T) -> Self {
        let mut patch = Self::new();
        for (column, cell) in cells {
            patch.set(column, cell);
        }
        patch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_that_was_not_selected_reads_as_null() {
        let layout = Layout::new(&[NodeColumn::Uuid, NodeColumn::Maintenance, NodeColumn::Uuid]);
        let row = NodeRow::new(layout, vec![Cell::from("u"), Cell::Bool(true)]);
        assert_eq!(row.text(NodeColumn::Uuid), Some("u"));
        assert_eq!(row.bool(NodeColumn::Maintenance), Some(true));
        assert_eq!(row.get(NodeColumn::Name), &Cell::Null);
        assert_eq!(row.columns(), [NodeColumn::Uuid, NodeColumn::Maintenance]);
    }

    #[test]
    fn what_does_not_fit_its_column_is_named() {
        let long = "ü".repeat(256);
        let patch = NodePatch::new().with(NodeColumn::Name, long.as_str());
        assert_eq!(patch.check(), Err(Unstorable::TooManyChars { column: NodeColumn::Name, limit: 255 }));
        let patch = NodePatch::new().with(NodeColumn::Name, "ü".repeat(255));
        assert_eq!(patch.check(), Ok(()));
        let patch = NodePatch::new().with(NodeColumn::LastError, "a\0b");
        assert_eq!(patch.check(), Err(Unstorable::Nul { column: NodeColumn::LastError }));
        let patch = NodePatch::new().with(NodeColumn::Extra, "text");
        assert_eq!(patch.check(), Err(Unstorable::WrongKind { column: NodeColumn::Extra }));
        let patch = NodePatch::new().with(NodeColumn::Maintenance, true);
        assert_eq!(patch.check(), Err(Unstorable::NotSettable { column: NodeColumn::Maintenance }));
        let patch = NodePatch::new().with(NodeColumn::Extra, Cell::Json("x".repeat(65_536)));
        assert_eq!(patch.check(), Err(Unstorable::TooManyBytes { column: NodeColumn::Extra, limit: 65_535 }));
    }
}
