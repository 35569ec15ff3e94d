//! A valid component that exports `acme:weather/forecast` instead of a handler.
//!
//! The host refuses to load the component, because it matches no handler style.

wit_bindgen::generate!({
    inline: "
        package acme:weather@1.0.0;
        interface forecast { tomorrow: func(place: string) -> string; }
        world station { export forecast; }
    ",
});

struct Station;

impl exports::acme::weather::forecast::Guest for Station {
    fn tomorrow(place: String) -> String {
        format!("sunny in {place}")
    }
}

export!(Station);
