//! The Settings page.

use apelora_api::Settings;
use apelora_pages::settings;

use crate::samples::{recorded, save_and_check, viewer};

#[test]
fn the_settings_page_names_secrets_and_sources() {
    let response: Settings = recorded("settings.json");
    let page = settings(&viewer(), &response, None, Default::default());
    save_and_check("settings.html", &page);
    for text in [
        "APELORA_BMC_SECRET_X",
        "APELORA_LISTEN",
        "command line",
        "names the BMCs of 3 servers",
        ">listen</code>",
        "Address and port of the API.",
    ] {
        assert!(page.contains(text), "{text}");
    }
}
