//! Runs every sample plugin on a real host. The well-behaved samples must work, and the hostile
//! ones must end as their manifests and `sample-plugins/README.md` describe. A sample without a
//! test case here is a compile error.

mod command;
mod core;
mod foreign;
mod hostile;
mod polite;

macro_rules! sample_test {
    ($kind:ident $name:ident) => {
        #[test]
        fn $name() {
            $kind::$name();
        }
    };
}

oncue_artifacts::for_each_sample!(sample_test);
