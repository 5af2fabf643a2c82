//! A bounded map whose entries expire. It reads tokio's clock, so tests can pause it.

use std::hash::Hash;
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

/// Keeps each entry for a fixed time after its last insertion. A full map evicts the entry that
/// was inserted first. Reading an entry does not renew it.
pub(crate) struct ExpiringMap<K, V> {
    /// The values with the time of their insertion, the newest first.
    entries: LruCache<K, (Instant, V)>,
    retention: Duration,
    /// The maximum for the total weight of all entries.
    capacity: usize,
    weight: usize,
    weigh: fn(&K) -> usize,
}

impl<K: Eq + Hash, V> ExpiringMap<K, V> {
    /// Creates a map for up to `capacity` entries. With a `retention` of `Duration::MAX`, entries
    /// stay until they are evicted.
    pub(crate) fn new(capacity: usize, retention: Duration) -> Self {
        Self::weighted(capacity, retention, |_| 1)
    }

    /// Creates a map in which each entry takes `weigh(key)` of the capacity.
    pub(crate) fn weighted(capacity: usize, retention: Duration, weigh: fn(&K) -> usize) -> Self {
        Self {
            entries: LruCache::unbounded(),
            retention,
            capacity,
            weight: 0,
            weigh,
        }
    }

    /// Adds or renews an entry, and drops those that have expired or no longer fit.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        let now = Instant::now();
        let weight = (self.weigh)(&key);
        if self.entries.put(key, (now, value)).is_none() {
            self.weight += weight;
        }
        while let Some((oldest, (inserted, _))) = self.entries.peek_lru()
            && (self.weight > self.capacity || now - *inserted >= self.retention)
        {
            self.weight -= (self.weigh)(oldest);
            self.entries.pop_lru();
        }
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let (inserted, value) = self.entries.peek(key)?;
        self.is_current(*inserted).then_some(value)
    }

    /// Removes an entry. Returns its value, unless it had expired.
    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        let (inserted, value) = self.entries.pop(key)?;
        self.weight -= (self.weigh)(key);
        self.is_current(inserted).then_some(value)
    }

    /// Returns the keys that have not expired, the newest first.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        let entries = self.entries.iter();
        let current = entries.take_while(|(_, (inserted, _))| self.is_current(*inserted));
        current.map(|(key, _)| key)
    }

    fn is_current(&self, inserted: Instant) -> bool {
        inserted.elapsed() < self.retention
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn keys<V>(map: &ExpiringMap<&'static str, V>) -> Vec<&'static str> {
        map.keys().copied().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_expires_after_its_last_insertion() {
        let mut map = ExpiringMap::new(10, MINUTE);
        map.insert("renewed", 1);
        map.insert("read", 2);
        advance(MINUTE / 2).await;
        map.insert("renewed", 3);
        assert_eq!(map.get(&"read"), Some(&2));
        advance(MINUTE / 2).await;
        assert_eq!(keys(&map), ["renewed"]);
        assert_eq!(map.get(&"read"), None);
        assert_eq!(map.remove(&"read"), None);
        assert_eq!(map.remove(&"renewed"), Some(3));
        assert_eq!(map.weight, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_insertion_frees_the_memory_of_expired_entries() {
        let mut map = ExpiringMap::new(10, MINUTE);
        map.insert("old", ());
        advance(MINUTE).await;
        map.insert("new", ());
        assert_eq!((map.entries.len(), map.weight), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_map_evicts_the_oldest_entry() {
        let mut map = ExpiringMap::new(2, Duration::MAX);
        for key in ["a", "b", "a", "c"] {
            map.insert(key, ());
            advance(1000 * MINUTE).await;
        }
        assert_eq!(keys(&map), ["c", "a"]);
    }

    #[test]
    fn a_heavy_entry_evicts_several_light_ones() {
        let mut map = ExpiringMap::weighted(4, Duration::MAX, |key: &&str| key.len());
        for key in ["a", "b", "c", "ddd"] {
            map.insert(key, ());
        }
        assert_eq!(keys(&map), ["ddd", "c"]);
        map.insert("too heavy", ());
        assert_eq!((keys(&map), map.weight), (vec![], 0));
    }
}
