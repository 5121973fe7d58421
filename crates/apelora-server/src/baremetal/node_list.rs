//! Handlers for lists of nodes, with filters, sorting and pages. Source: tests/data/ironic/README.md section 3.5.

use apelora_store::{Cell, Direction, NodeColumn, NodeFilter, NodeQuery};
use http::StatusCode;

use super::routed_request::RoutedRequest;
use crate::Microversion;
use crate::args::{Args, PAGE_MAX};
use crate::error::ApiError;
use crate::node::fields::{self, Field};
use crate::node::render::Selection;
use crate::node::{page, state_rules};
use crate::python_format;
use crate::response::Success;

/// A filter that compares a column with a string.
struct TextFilter {
    name: &'static str,
    column: NodeColumn,
    since: u16,
}

const fn text_filter(name: &'static str, column: NodeColumn, since: u16) -> TextFilter {
    TextFilter { name, column, since }
}

/// The query parameters that filter on a text column, with the microversion that introduced each.
static TEXT_FILTERS: &[TextFilter] = &[
    text_filter("driver", NodeColumn::Driver, 16),
    text_filter("resource_class", NodeColumn::ResourceClass, 21),
    text_filter("fault", NodeColumn::Fault, 42),
    text_filter("conductor_group", NodeColumn::ConductorGroup, 46),
    text_filter("owner", NodeColumn::Owner, 50),
    text_filter("lessee", NodeColumn::Lessee, 65),
];

const CONDUCTOR_SINCE: Microversion = Microversion::new(49);
const SHARD_SINCE: Microversion = Microversion::new(82);
const PARENT_SINCE: Microversion = Microversion::new(83);
const PROVISION_STATE_SINCE: Microversion = Microversion::new(9);
const FIELDS_SINCE: Microversion = Microversion::new(8);
const DETAIL_SINCE: Microversion = Microversion::new(43);
const INSTANCE_NAME_SINCE: Microversion = Microversion::new(104);

/// All query arguments of `GET /v1/nodes`. `/v1/nodes/detail` accepts the same, except `fields` and `detail`.
const ARGUMENTS: [&str; 26] = [
    "associated",
    "chassis_uuid",
    "conductor",
    "conductor_group",
    "description_contains",
    "driver",
    "fault",
    "include_children",
    "instance_name",
    "instance_uuid",
    "lessee",
    "limit",
    "maintenance",
    "marker",
    "owner",
    "parent_node",
    "project",
    "provision_state",
    "resource_class",
    "retired",
    "shard",
    "sharded",
    "sort_dir",
    "sort_key",
    "detail",
    "fields",
];

/// Handles `GET /v1/nodes`.
pub(super) async fn list(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&ARGUMENTS)?;
    let arguments = ListArguments::parse(&args)?;
    let detail = args.bool("detail")?;
    let names = args.names("fields")?;
    let version = call.cx.version;
    let requested = names.as_deref().map(|names| select_fields(names, version)).transpose()?;
    let mut query = arguments.query(call, &args)?;
    query.filters.extend(call.request.node_filters.iter().cloned());
    if detail.is_some() && version < DETAIL_SINCE {
        return Err(ApiError::bad_request("Invalid query parameter ?detail=True received."));
    }
    let detail = detail.unwrap_or(false);
    if detail && requested.is_some() {
        return Err(ApiError::bad_request("Can not specify ?detail=True and fields in the same request."));
    }
    let selection = match &requested {
        _ if detail => Selection::all(version),
        Some(requested) => Selection::from_fields(requested, version),
        None => Selection::list_default(version),
    };
    // Versions without the argument `fields` cannot have it in the link.
    let next_fields = match &requested {
        _ if detail || version < FIELDS_SINCE => None,
        Some(requested) => Some(requested.iter().map(|f| f.name).collect::<Vec<_>>().join(",")),
        None => Some(fields::LIST_DEFAULT.join(",")),
    };
    let next = NextLink { path: "nodes", detail, fields: next_fields };
    render_page(call, &arguments, query, &selection, &next, args.text("project")?).await
}

/// Handles `GET /v1/nodes/detail`.
pub(super) async fn list_in_detail(call: &RoutedRequest<'_>) -> Result<Success, ApiError> {
    let args = call.request.query();
    let allowed: Vec<_> = ARGUMENTS.into_iter().filter(|a| !matches!(*a, "detail" | "fields")).collect();
    args.deny_unknown(&allowed)?;
    let arguments = ListArguments::parse(&args)?;
    let query = arguments.query(call, &args)?;
    let next = NextLink { path: "nodes/detail", detail: false, fields: None };
    render_page(call, &arguments, query, &Selection::all(call.cx.version), &next, args.text("project")?).await
}

/// Looks up the node fields requested with `fields=`.
///
/// # Errors
/// Returns 406 if the API version is too old for `fields=` or for a requested field. Returns 400 for an
/// unknown field.
pub(super) fn select_fields(
    names: &[String],
    version: Microversion,
) -> Result<Vec<&'static Field>, ApiError> {
    if version < FIELDS_SINCE {
        return Err(ApiError::version_too_low());
    }
    let mut selected = Vec::with_capacity(names.len());
    for name in names {
        match fields::find(name).filter(|f| f.is_selectable()) {
            Some(field) => selected.push(field),
            None => return Err(ApiError::bad_request(format!("Field {name} is not a valid field."))),
        }
    }
    if selected.iter().any(|f| f.since > version) {
        return Err(ApiError::version_too_low());
    }
    Ok(selected)
}

/// The typed query parameters of a node list request. They are validated before all others.
struct ListArguments {
    associated: Option<bool>,
    maintenance: Option<bool>,
    retired: Option<bool>,
    sharded: Option<bool>,
    include_children: Option<bool>,
    chassis: Option<String>,
    instance: Option<String>,
    marker: Option<String>,
    limit: u32,
    sort_key: String,
    direction: Direction,
}

impl ListArguments {
    fn parse(args: &Args) -> Result<Self, ApiError> {
        Ok(Self {
            chassis: args.uuid("chassis_uuid")?,
            instance: args.uuid("instance_uuid")?,
            associated: args.bool("associated")?,
            maintenance: args.bool("maintenance")?,
            retired: args.bool("retired")?,
            sharded: args.bool("sharded")?,
            include_children: args.bool("include_children")?,
            marker: args.uuid("marker")?,
            limit: args.limit(PAGE_MAX)?,
            sort_key: args.text("sort_key")?.unwrap_or("id").to_owned(),
            direction: args.direction()?,
        })
    }

    /// Builds the database query. The columns to select are set later.
    fn query(&self, call: &RoutedRequest<'_>, args: &Args) -> Result<NodeQuery, ApiError> {
        let version = call.cx.version;
        let require_version = |minimum: Microversion| {
            if version < minimum { Err(ApiError::needs_version(minimum)) } else { Ok(()) }
        };
        let sort = sort_column(&self.sort_key, version)?;
        let mut filters = Vec::new();
        if let Some(state) = args.text("provision_state")? {
            if version < PROVISION_STATE_SINCE {
                return Err(ApiError::version_too_low());
            }
            if !state_rules::PROVISION_STATES.contains(&state) {
                return Err(ApiError::bad_request(format!("Provision state \"{state}\" is not valid")));
            }
            filters.push(NodeFilter::Equals(NodeColumn::ProvisionState, state.into()));
        }
        for TextFilter { name, column, since: minor } in TEXT_FILTERS {
            if let Some(value) = args.text(name)? {
                require_version(Microversion::new(*minor))?;
                if *column == NodeColumn::Fault {
                    check_fault(value)?;
                }
                let value = if *column == NodeColumn::ConductorGroup {
                    value.to_lowercase()
                } else {
                    value.to_owned()
                };
                filters.push(NodeFilter::Equals(*column, Cell::from(value)));
            }
        }
        if let Some(conductor) = args.text("conductor")? {
            require_version(CONDUCTOR_SINCE)?;
            filters.extend(call.app.conductor_filter(conductor));
        }
        if let Some(shards) = args.text("shard")? {
            require_version(SHARD_SINCE)?;
            let shards = shards.split(',').map(|s| Cell::from(s.trim())).collect();
            filters.push(NodeFilter::OneOf(NodeColumn::Shard, shards));
        }
        if let Some(sharded) = self.sharded {
            require_version(SHARD_SINCE)?;
            filters.push(presence_filter(NodeColumn::Shard, sharded));
        }
        let parent = args.text("parent_node")?;
        if parent.is_some() || self.include_children.is_some() {
            require_version(PARENT_SINCE)?;
        }
        match (parent, self.include_children) {
            (Some(parent), _) => filters.push(NodeFilter::Equals(NodeColumn::ParentNode, parent.into())),
            (None, Some(true)) => {}
            (None, _) => filters.push(NodeFilter::IsNull(NodeColumn::ParentNode)),
        }
        if let Some(name) = args.text("instance_name")? {
            if version < INSTANCE_NAME_SINCE {
                let text = "instance_name is not acceptable in this API version";
                return Err(ApiError::resource(StatusCode::NOT_ACCEPTABLE, text));
            }
            filters.push(NodeFilter::Equals(NodeColumn::InstanceName, name.into()));
        }
        if let Some(text) = args.text("description_contains")? {
            if text.chars().count() > fields::DESCRIPTION_MAX {
                return Err(ApiError::bad_request(format!(
                    "Cannot query nodes with description exceeding {} characters",
                    fields::DESCRIPTION_MAX
                )));
            }
            filters.push(NodeFilter::Contains(NodeColumn::Description, text.to_owned()));
        }
        if let Some(project) = args.text("project")? {
            filters.push(NodeFilter::project(project));
        }
        if let Some(chassis) = &self.chassis {
            return Err(ApiError::not_found(format!("Chassis {chassis} could not be found.")));
        }
        if let Some(instance) = &self.instance {
            filters.push(NodeFilter::Equals(NodeColumn::InstanceUuid, instance.as_str().into()));
        }
        filters.extend(self.associated.map(|set| presence_filter(NodeColumn::InstanceUuid, set)));
        filters.extend(self.maintenance.map(|flag| NodeFilter::Flag(NodeColumn::Maintenance, flag)));
        filters.extend(self.retired.map(|flag| NodeFilter::Flag(NodeColumn::Retired, flag)));
        let (marker, limit) = (self.marker.clone(), self.limit);
        Ok(NodeQuery { columns: Vec::new(), filters, sort: (sort, self.direction), marker, limit })
    }
}

fn presence_filter(column: NodeColumn, set: bool) -> NodeFilter {
    if set { NodeFilter::IsNotNull(column) } else { NodeFilter::IsNull(column) }
}

fn check_fault(fault: &str) -> Result<(), ApiError> {
    if state_rules::FAULTS.contains(&fault) {
        return Ok(());
    }
    Err(ApiError::bad_request(format!(
        "Unrecognized fault \"{fault}\" is specified, allowed faults are {}",
        python_format::repr_tuple(&state_rules::FAULTS)
    )))
}

fn sort_column(key: &str, version: Microversion) -> Result<NodeColumn, ApiError> {
    if key == "id" {
        return Ok(NodeColumn::Id);
    }
    let invalid = |display_key: String| {
        ApiError::bad_request(format!("The sort_key value {display_key} is an invalid field for sorting"))
    };
    let Some(field) = fields::find(key) else { return Err(invalid(format!("\"{key}\""))) };
    if field.since > version {
        return Err(ApiError::version_too_low());
    }
    match field.column() {
        Some(column) if field.is_sortable() => Ok(column),
        _ if field.is_object() || key == "traits" => Err(invalid(key.to_owned())),
        _ => Err(invalid(format!("\"{key}\""))),
    }
}

/// The parts of the `next` link that differ between `/v1/nodes` and `/v1/nodes/detail`.
struct NextLink {
    path: &'static str,
    detail: bool,
    fields: Option<String>,
}

async fn render_page(
    call: &RoutedRequest<'_>,
    arguments: &ListArguments,
    query: NodeQuery,
    selection: &Selection,
    next: &NextLink,
    project: Option<&str>,
) -> Result<Success, ApiError> {
    let query = NodeQuery { columns: selection.columns(), ..query };
    let page = call.app.nodes(call.cx, query, project).await?;
    let (link, limit) = (next_link(call.base, arguments, next), arguments.limit as usize);
    Ok(page::render(page, selection, &call.render_context(), link, limit))
}

/// Builds the link to the next page, up to the value of its marker.
///
/// The link has the same query parameters as Ironic's, in the same order. It therefore omits some of the
/// request's filters.
fn next_link(base: &str, arguments: &ListArguments, next: &NextLink) -> String {
    let mut link =
        format!("{base}/v1/{}?sort_key={}&sort_dir={}", next.path, arguments.sort_key, arguments.direction);
    for (name, set) in [
        ("associated", arguments.associated == Some(true)),
        ("maintenance", arguments.maintenance == Some(true)),
        ("retired", arguments.retired == Some(true)),
        ("detail", next.detail),
    ] {
        if set {
            link.push_str(&format!("&{name}=True"));
        }
    }
    if let Some(fields) = &next.fields {
        link.push_str(&format!("&fields={fields}"));
    }
    link.push_str(&format!("&limit={}&marker=", arguments.limit));
    link
}
