//! Macros that turn lists of items into code that a program could contain. It is compiled, and never run.

/// A value of any type.
pub fn any<T>() -> T {
    unreachable!("the code is only compiled")
}

/// Matches each enum without a wildcard, and builds each variant.
macro_rules! enums {
    ($($type:ty { $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $of:ty),* })?),* $(,)? })*) => {$(
        const _: fn() = || {
            type This = $type;
            let _ = |value: This| match value {
                $(This::$variant { .. } => {})*
            };
            $(let _ = This::$variant $(($(any::<$item>()),*))? $({ $($field: any::<$of>()),* })?;)*
        };
    )*};
}

/// Builds each struct from all of its fields.
macro_rules! literals {
    ($($type:ty { $($field:tt: $of:ty),* $(,)? })*) => {$(
        #[allow(clippy::init_numbered_fields, reason = "one form serves tuple structs too")]
        const _: fn() = || {
            type This = $type;
            let _ = This { $($field: any::<$of>()),* };
        };
    )*};
}

/// Reads some fields of each struct. It may have more.
macro_rules! fields {
    ($($type:ty { $($field:tt: $of:ty),* $(,)? })*) => {$($(
        const _: fn(&$type) = |value| {
            let _: &$of = &value.$field;
        };
    )*)*};
}

/// Calls each method with arguments of these types, of which the first is the receiver.
macro_rules! methods {
    ($($type:ty { $($name:ident($($argument:ty),*) $(.$wait:ident)? $(-> $result:ty)?;)* })*) => {$(
        #[allow(clippy::let_underscore_future, clippy::let_unit_value, reason = "one form serves all results")]
        const _: fn() = || {
            type This = $type;
            $(let _ = async || {
                let _ $(: $result)? = This::$name($(any::<$argument>()),*)$(.$wait)?;
            };)*
        };
    )*};
}

/// Requires the traits of each type.
macro_rules! traits {
    ($([$($bound:tt)*] for $($type:ty),*;)*) => {$(
        const _: fn() = || {
            fn implements<T: $($bound)*>() {}
            $(implements::<$type>();)*
        };
    )*};
}
