//! A list of paths in one piece of text.

use serde::{Deserialize, Serialize};

/// Paths without their values. A long list takes two allocations, where a `Vec<Name>` would take one for each path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathList {
    text: String,
    /// The end of each path in the text.
    ends: Vec<usize>,
}

impl PathList {
    /// The bytes that each path takes beside its text.
    pub const FIXED_BYTES: usize = 8;

    /// Adds a path at the end.
    pub fn push(&mut self, path: &str) {
        self.text.push_str(path);
        self.ends.push(self.text.len());
    }

    /// The number of paths.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there is no path.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// An upper bound for its size in an answer, in bytes.
    pub fn bytes(&self) -> usize {
        self.text.len() + self.len() * PathList::FIXED_BYTES
    }

    /// The paths from this index on. In a malformed list, they end before the first one that is not in the text.
    pub fn iter_from(&self, first: usize) -> impl Iterator<Item = &str> {
        (first..self.len()).map_while(|index| {
            let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
            self.text.get(start..self.ends[index])
        })
    }

    /// The last path.
    pub fn last(&self) -> Option<&str> {
        self.iter_from(self.len().checked_sub(1)?).next()
    }
}

impl<'a> FromIterator<&'a str> for PathList {
    fn from_iter<I: IntoIterator<Item = &'a str>>(paths: I) -> PathList {
        let mut list = PathList::default();
        paths.into_iter().for_each(|path| list.push(path));
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_returns_its_paths_and_survives_wrong_ends() {
        let list = PathList::from_iter(["a", "größe", "z/1"]);
        assert_eq!((Vec::from_iter(list.iter_from(1)), list.last()), (vec!["größe", "z/1"], Some("z/1")));
        for wrong in [0, 4, 99] {
            let list = PathList { ends: vec![1, wrong, 11], ..list.clone() };
            assert_eq!(Vec::from_iter(list.iter_from(0)), ["a"]);
        }
    }
}
