//! All tests are in one executable, because each further one costs a link.

/// Defines one test per row. The test has the row's name, and passes the row's values to `$check`.
macro_rules! tests_of {
    ($check:ident; $($name:ident: $($value:expr),+;)+) => {
        $(
            #[test]
            fn $name() {
                $check($($value),+);
            }
        )+
    };
}

mod groups;
mod groups_defects;
mod history;
mod membership;
mod membership_defects;
mod membership_scenarios;
mod store;
mod store_defects;
mod store_spread;

/// The program's allocator, with which simulations take less time than with glibc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
