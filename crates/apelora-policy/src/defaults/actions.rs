//! Rules for actions on nodes (power, boot, provisioning, console, media) and for requests of agents.

// Apelora serves few of these requests. The rules exist so that existing policy files load without warnings,
// and so that endpoints added later are protected by default.

use super::expressions::{
    DEPRECATED_ADMIN, DEPRECATED_READER, SYSTEM_ADMIN, SYSTEM_MEMBER_OR_OWNER_ADMIN,
    SYSTEM_MEMBER_OR_OWNER_MEMBER, SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN, SYSTEM_OR_PROJECT_MEMBER,
    SYSTEM_OR_PROJECT_READER, SYSTEM_READER,
};
use crate::built_in_rule::{BuiltInRule, ScopeTypes, rule};
use crate::rule_names;

/// The built-in rules for node actions and agent requests.
pub(super) const ACTIONS: &[BuiltInRule<'static>] = &[
    rule(
        "baremetal:node:validate",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Check the settings of a node.",
        &[("GET", "/nodes/{node_ident}/validate")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:get_boot_device",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "See the boot device of a node.",
        &[
            ("GET", "/nodes/{node_ident}/management/boot_device"),
            ("GET", "/nodes/{node_ident}/management/boot_device/supported"),
        ],
    )
    .with_deprecated(DEPRECATED_READER),
    rule(
        "baremetal:node:set_boot_device",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "Choose the boot device of a node.",
        &[("PUT", "/nodes/{node_ident}/management/boot_device")],
    )
    .replaces(rule_names::MAINTENANCE_SET, DEPRECATED_ADMIN),
    rule(
        "baremetal:node:get_indicator_state",
        SYSTEM_OR_PROJECT_READER,
        "See the indicator lights of a node.",
        &[
            ("GET", "/nodes/{node_ident}/management/indicators/{component}/{indicator}"),
            ("GET", "/nodes/{node_ident}/management/indicators"),
        ],
    )
    .with_deprecated(DEPRECATED_READER),
    rule(
        "baremetal:node:set_indicator_state",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Switch the indicator lights of a node.",
        &[("PUT", "/nodes/{node_ident}/management/indicators/{component}/{indicator}")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:inject_nmi",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "Send a non-maskable interrupt to a node.",
        &[("PUT", "/nodes/{node_ident}/management/inject_nmi")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        rule_names::NODE_STATES_GET,
        SYSTEM_OR_PROJECT_READER,
        "See the states of a node.",
        &[("GET", "/nodes/{node_ident}/states")],
    )
    .with_deprecated(DEPRECATED_READER),
    rule(
        rule_names::NODE_SET_POWER,
        SYSTEM_OR_PROJECT_MEMBER,
        "Power a node on or off.",
        &[("PUT", "/nodes/{node_ident}/states/power")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:set_boot_mode",
        SYSTEM_OR_PROJECT_MEMBER,
        "Choose the boot mode of a node.",
        &[("PUT", "/nodes/{node_ident}/states/boot_mode")],
    )
    .replaces(rule_names::NODE_SET_POWER, DEPRECATED_ADMIN),
    rule(
        "baremetal:node:set_secure_boot",
        SYSTEM_OR_PROJECT_MEMBER,
        "Switch secure boot of a node on or off.",
        &[("PUT", "/nodes/{node_ident}/states/secure_boot")],
    )
    .replaces(rule_names::NODE_SET_POWER, DEPRECATED_ADMIN),
    rule(
        "baremetal:node:set_provision_state",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Change the provision state of a node.",
        &[("PUT", "/nodes/{node_ident}/states/provision")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:set_provision_state:clean_steps",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Clean a node with steps of the caller's choice.",
        &[("PUT", "/nodes/{node_ident}/states/provision")],
    ),
    rule(
        "baremetal:node:set_provision_state:service_steps",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Service a node with steps of the caller's choice.",
        &[("PUT", "/nodes/{node_ident}/states/provision")],
    ),
    rule(
        "baremetal:node:set_raid_state",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Choose the RAID layout of a node.",
        &[("PUT", "/nodes/{node_ident}/states/raid")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:get_console",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "See how to reach the console of a node.",
        &[("GET", "/nodes/{node_ident}/states/console")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:set_console_state",
        SYSTEM_MEMBER_OR_OWNER_MEMBER,
        "Switch the console of a node on or off.",
        &[("PUT", "/nodes/{node_ident}/states/console")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:vif:list",
        SYSTEM_OR_PROJECT_READER,
        "See the virtual interfaces attached to a node.",
        &[("GET", "/nodes/{node_ident}/vifs")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:vif:attach",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Attach a virtual interface to a node.",
        &[("POST", "/nodes/{node_ident}/vifs")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:vif:detach",
        SYSTEM_OR_OWNER_MEMBER_AND_LESSEE_ADMIN,
        "Detach a virtual interface from a node.",
        &[("DELETE", "/nodes/{node_ident}/vifs/{node_vif_ident}")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:traits:list",
        SYSTEM_OR_PROJECT_READER,
        "See the traits of a node.",
        &[("GET", "/nodes/{node_ident}/traits")],
    )
    .with_deprecated(DEPRECATED_READER),
    rule(
        "baremetal:node:traits:set",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "Set traits of a node.",
        &[("PUT", "/nodes/{node_ident}/traits"), ("PUT", "/nodes/{node_ident}/traits/{trait}")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:traits:delete",
        SYSTEM_MEMBER_OR_OWNER_ADMIN,
        "Remove traits from a node.",
        &[("DELETE", "/nodes/{node_ident}/traits"), ("DELETE", "/nodes/{node_ident}/traits/{trait}")],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:bios:get",
        SYSTEM_OR_PROJECT_READER,
        "See the BIOS settings of a node.",
        &[("GET", "/nodes/{node_ident}/bios"), ("GET", "/nodes/{node_ident}/bios/{setting}")],
    )
    .with_deprecated(DEPRECATED_READER),
    rule(
        "baremetal:shards:get",
        SYSTEM_READER,
        "See the shards and how many nodes they hold.",
        &[("GET", "/shards")],
    ),
    rule(
        "baremetal:node:firmware:get",
        SYSTEM_OR_PROJECT_READER,
        "See the firmware versions of a node.",
        &[("GET", "/nodes/{node_ident}/firmware")],
    ),
    rule(
        "baremetal:node:vmedia:attach",
        SYSTEM_OR_PROJECT_MEMBER,
        "Attach virtual media to a node.",
        &[("POST", "/nodes/{node_ident}/vmedia")],
    ),
    rule(
        "baremetal:node:vmedia:detach",
        SYSTEM_OR_PROJECT_MEMBER,
        "Detach virtual media from a node.",
        &[("DELETE", "/nodes/{node_ident}/vmedia")],
    ),
    rule(
        "baremetal:node:vmedia:get",
        SYSTEM_OR_PROJECT_READER,
        "See the virtual media attached to a node.",
        &[("GET", "/nodes/{node_ident}/vmedia")],
    ),
    rule(
        "baremetal:node:vendor_passthru",
        SYSTEM_ADMIN,
        "Call functions of a node's driver that the API does not define.",
        &[
            ("GET", "/nodes/{node_ident}/vendor_passthru/methods"),
            ("GET", "/nodes/{node_ident}/vendor_passthru?method={method_name}"),
            ("PUT", "/nodes/{node_ident}/vendor_passthru?method={method_name}"),
            ("POST", "/nodes/{node_ident}/vendor_passthru?method={method_name}"),
            ("PATCH", "/nodes/{node_ident}/vendor_passthru?method={method_name}"),
            ("DELETE", "/nodes/{node_ident}/vendor_passthru?method={method_name}"),
        ],
    )
    .with_deprecated(DEPRECATED_ADMIN),
    rule(
        "baremetal:node:ipa_heartbeat",
        "",
        "Report a heartbeat of a node's agent; the agent has no credentials.",
        &[("POST", "/heartbeat/{node_ident}")],
    )
    .with_deprecated("rule:public_api")
    .with_scopes(ScopeTypes::ANY),
    rule(
        "baremetal:driver:ipa_lookup",
        "",
        "Find the node an agent runs on; the agent has no credentials.",
        &[("GET", "/lookup")],
    )
    .with_deprecated("rule:public_api")
    .with_scopes(ScopeTypes::ANY),
    rule(
        "baremetal:driver:ipa_continue_inspection",
        "",
        "Report what an agent found on its node; the agent has no credentials.",
        &[("POST", "/continue_inspection")],
    )
    .with_scopes(ScopeTypes::ANY),
    rule(
        rule_names::DRIVER_GET,
        SYSTEM_READER,
        "See the hardware types.",
        &[("GET", "/drivers"), ("GET", "/drivers/{driver_name}")],
    )
    .with_deprecated(DEPRECATED_READER)
    .with_scopes(ScopeTypes { system: true, ..ScopeTypes::ANY }),
    rule(
        "baremetal:conductor:get",
        SYSTEM_READER,
        "See the conductors.",
        &[("GET", "/conductors"), ("GET", "/conductors/{hostname}")],
    )
    .with_deprecated(DEPRECATED_READER),
];
