//! The state history of the members: `GET /apelora/v1/member-states`.

use std::time::Duration;

use apelora_api::{PastState, PastStates};

use super::extractors::{AllowedRequest, Json, member_name};
use crate::app::store_error;
use crate::error::ApiError;

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// Lists the states that members had during the last 24 hours.
#[utoipa::path(
    get,
    path = "/apelora/v1/member-states",
    operation_id = "ListMemberStates",
    params(("member" = Option<String>, Query, description = "Only the states of this member")),
    responses((status = 200, description = "The states", body = PastStates))
)]
pub(super) async fn list(call: AllowedRequest) -> Result<Json<PastStates>, ApiError> {
    let args = call.request.query();
    args.deny_unknown(&["member"])?;
    let member = args.text("member")?.map(member_name).transpose()?;
    let states = call.app.store().member_states(member.as_ref(), DAY).await.map_err(store_error)?;
    let to_response = |past: apelora_store::PastState| PastState {
        member: past.member.to_string(),
        state: past.state,
        began_secs: past.started_ago.as_secs_f64(),
        ended_secs: past.ended_ago.map(|ended| ended.as_secs_f64()),
    };
    Ok(Json(PastStates { states: states.into_iter().map(to_response).collect() }))
}
