//! Arguments of `new`.

use std::path::PathBuf;

use clap::Args;

use crate::templates::TEMPLATES;

/// Returns the text shown after the help of `oncue new`: the supported languages and examples.
pub fn after_help() -> String {
    let mut text = "Languages:\n".to_owned();
    for template in TEMPLATES {
        text.push_str(&format!("  {:<8}{}\n", template.lang, template.about));
    }
    text.push_str(EXAMPLES);
    text
}

const EXAMPLES: &str = "
Examples:
  oncue new greeter
  oncue new route-orders --lang go --dir handlers/route-orders";

/// Arguments of `new`.
#[derive(Args, Debug)]
pub struct NewArgs {
    /// The name of the handler, which is also used for its files, its plugin and its queue
    #[arg(value_name = "NAME", allow_hyphen_values = true)]
    pub name: String,
    /// The programming language; see the list below
    #[arg(long, value_name = "LANG", default_value = "rust")]
    pub lang: String,
    /// The project's folder, which must be empty or not exist [default: ./NAME]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
