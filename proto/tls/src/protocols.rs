//! The forms in which a caller can name ALPN protocols.

/// One ALPN protocol, such as `"h2"`, or a list of them, such as `["h2", "http/1.1"]`.
pub trait Protocols {
    /// Returns the names, with the preferred one first.
    fn names(&self) -> Vec<&str>;
}

impl Protocols for str {
    fn names(&self) -> Vec<&str> {
        vec![self]
    }
}

impl Protocols for String {
    fn names(&self) -> Vec<&str> {
        vec![self]
    }
}

impl Protocols for [&str] {
    fn names(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl<const N: usize> Protocols for [&str; N] {
    fn names(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Protocols for Vec<&str> {
    fn names(&self) -> Vec<&str> {
        self.clone()
    }
}

impl<P: Protocols + ?Sized> Protocols for &P {
    fn names(&self) -> Vec<&str> {
        P::names(self)
    }
}
