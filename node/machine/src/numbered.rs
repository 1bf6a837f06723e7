//! Enums whose variants have fixed numbers, on disk or on the wire.

/// Declares an enum with `ALL`, `number` and `from_number`, from variants in the order of their
/// numbers. If a name follows each number, the enum also gets `name`.
macro_rules! numbered_enum {
    ($(#[$doc:meta])* $visible:vis enum $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $number:tt $wire:literal,)*
    }) => {
        numbered_enum! {
            $(#[$doc])* $visible enum $name { $($(#[$variant_doc])* $variant = $number,)* }
        }

        impl $name {
            /// Returns the name in the wire contract, without any prefix.
            #[must_use]
            $visible fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $wire,)*
                }
            }
        }
    };
    ($(#[$doc:meta])* $visible:vis enum $name:ident {
        $($(#[$variant_doc:meta])* $variant:ident = $number:tt,)*
    }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        $visible enum $name {
            $($(#[$variant_doc])* $variant = $number,)*
        }

        #[allow(dead_code, reason = "a private enum may need only a part")]
        impl $name {
            /// Every variant, in the order of their numbers.
            $visible const ALL: [Self; [$($number),*].len()] = [$(Self::$variant,)*];

            #[must_use]
            $visible fn number(self) -> u8 {
                self as u8
            }

            #[must_use]
            $visible fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

pub(crate) use numbered_enum;
