//! Arguments of `completions` and `man`.

use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;

const COMPLETIONS: &str = "\
Examples:
  oncue completions bash > ~/.local/share/bash-completion/completions/oncue
  oncue completions zsh > \"${fpath[1]}/_oncue\"
  oncue completions fish > ~/.config/fish/completions/oncue.fish

The scripts for these three shells also complete queue, process and plugin names by querying the \
host.";

const MAN: &str = "\
Example:
  oncue man ~/.local/share/man/man1  # afterwards, read a page with \"man oncue\"

Writes one page per command and overwrites existing files with the same names.";

/// Arguments of `completions`.
#[derive(Args, Debug)]
#[command(after_long_help = COMPLETIONS)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_name = "SHELL")]
    pub(crate) shell: Shell,
}

/// Arguments of `man`.
#[derive(Args, Debug)]
#[command(after_long_help = MAN)]
pub(crate) struct ManArgs {
    /// Directory to write the pages to; created if it does not exist
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}
