//! The grants so far, and whether their tokens were ever out of order.

use super::configuration::Ticks;
use super::gateway::Bounds;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct History {
    /// Each lease with each of its tokens, sorted, and whether it shares the lock.
    tokens: Vec<(u8, Ticks, bool)>,
    pub is_disordered: bool,
}

impl History {
    /// Returns the tokens that a grant must exceed if its request starts now. Shared leases are
    /// unordered among themselves.
    pub fn bounds(&self, lease: u8, shares: bool) -> Bounds {
        let greatest = |own: bool| {
            let known = self
                .tokens
                .iter()
                .filter(|(holder, _, _)| (*holder == lease) == own);
            known
                .filter(|(_, _, other)| own || !(shares && *other))
                .map(|(_, token, _)| *token)
                .max()
                .unwrap_or_default()
        };
        Bounds {
            own: greatest(true),
            others: greatest(false),
        }
    }

    /// Adds a grant. A token may occur again only for a retry, or among shared leases.
    pub fn grant(&mut self, lease: u8, shares: bool, token: Ticks, bounds: Bounds) {
        let is_late = token < bounds.own || token <= bounds.others;
        let is_shared = self.tokens.iter().any(|(holder, known, other)| {
            *holder != lease && *known == token && !(shares && *other)
        });
        self.is_disordered |= is_late || is_shared;
        if let Err(place) = self.tokens.binary_search(&(lease, token, shares)) {
            self.tokens.insert(place, (lease, token, shares));
        }
    }

    pub fn token(&self, lease: u8) -> Option<Ticks> {
        self.tokens
            .iter()
            .filter(|(holder, _, _)| *holder == lease)
            .map(|(_, token, _)| *token)
            .max()
    }

    /// Returns whether a greater token was granted, so that no majority may hold this ballot.
    pub fn has_passed(&self, lease: u8, shares: bool, ballot: Ticks) -> bool {
        self.tokens.iter().any(|(holder, token, other)| {
            ballot < *token && (*holder == lease || !(shares && *other))
        })
    }

    pub fn has_granted_to_another(&self) -> bool {
        self.tokens.iter().any(|(lease, _, _)| *lease != 0)
    }

    pub fn has_granted(&self) -> bool {
        !self.tokens.is_empty()
    }
}
