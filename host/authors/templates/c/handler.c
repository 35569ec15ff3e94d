// Greets: each message is a name, and the greeting goes to the queue `{{name}}.out`.

#include "oncue/oncue.h"

ONCUE_HANDLER(message) {
    const char *name;
    ONCUE_TRY(oncue_text(message, &name));
    if (*name == '\0') {
        return oncue_reject("the name is empty");
    }
    return oncue_put("{{name}}.out", oncue_format("hello %s", name));
}
