use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

/// A map whose values exist only while they are in use.
#[derive(Debug)]
pub struct WeakMap<T>(HashMap<u64, Weak<T>>);

impl<T> Default for WeakMap<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T> WeakMap<T> {
    pub fn get(&self, key: u64) -> Option<Arc<T>> {
        self.0.get(&key)?.upgrade()
    }

    pub fn insert(&mut self, key: u64, value: T) -> Arc<T> {
        // Only before the map grows, because thousands of principals may have streams.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, value| value.strong_count() > 0);
        }
        let value = Arc::new(value);
        self.0.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_in_use_are_remembered() {
        let mut map = WeakMap::default();
        let held = map.insert(0, "held");

        for key in 1..1_000 {
            map.insert(key, "dropped");
        }

        assert_eq!(map.get(0), Some(held));
        assert_eq!(map.get(999), None);
        assert!(map.0.len() < 10);
    }
}
