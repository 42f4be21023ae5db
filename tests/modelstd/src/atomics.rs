//! Atomics whose operations are steps. Unlike those of shuttle, they appear in the trace.

use std::sync::atomic::{self, Ordering};

use crate::steps::step;

macro_rules! atomic {
    ($name:ident, $value:ty, $($change:ident),*) => {
        #[derive(Debug, Default)]
        pub struct $name(atomic::$name);

        impl $name {
            pub fn new(value: $value) -> $name {
                $name(atomic::$name::new(value))
            }

            #[track_caller]
            pub fn load(&self, ordering: Ordering) -> $value {
                step("load");
                self.0.load(ordering)
            }

            #[track_caller]
            pub fn store(&self, value: $value, ordering: Ordering) {
                step("store");
                self.0.store(value, ordering);
            }

            $(
                #[track_caller]
                pub fn $change(&self, value: $value, ordering: Ordering) -> $value {
                    step(stringify!($change));
                    self.0.$change(value, ordering)
                }
            )*
        }
    };
}

atomic!(AtomicBool, bool, swap);
atomic!(AtomicU8, u8, swap, fetch_and, fetch_or);
atomic!(AtomicU64, u64, fetch_add);
atomic!(AtomicUsize, usize, fetch_add, fetch_sub);
