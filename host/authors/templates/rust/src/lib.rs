//! Greets: each message is a name, and the greeting goes to the queue `{{name}}.out`.

use oncue_kit::{Message, Result, handler, put, reject};

handler!(greet);

fn greet(message: &Message) -> Result {
    let name = message.text()?;
    if name.is_empty() {
        return Err(reject("the name is empty"));
    }
    put("{{name}}.out", format!("hello {name}"))?;
    Ok(())
}
