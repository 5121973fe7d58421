//! Breadth-first search over all states of a model.
//!
//! If a state breaks an invariant, the search returns the shortest path to that state.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A model to explore, defined by its states, actions and invariants.
pub(crate) trait Model: Sync {
    type State: Clone + Send + Sync;
    type Action: Copy + std::fmt::Debug + Send;

    fn start(&self) -> Self::State;
    fn actions(&self, state: &Self::State, actions: &mut Vec<Self::Action>);
    fn apply(&self, state: &mut Self::State, action: Self::Action);
    /// A hash that is equal for states that behave the same.
    fn fingerprint(&self, state: &Self::State) -> u64;
    /// The first invariant that was violated on the way to `state`, if any.
    fn violation(&self, state: &Self::State) -> Option<String>;
    /// A bit set of the notable situations reached so far, used to check coverage.
    fn reached(&self, state: &Self::State) -> u64;
}

/// The result of a search.
#[derive(Debug)]
pub(crate) struct SearchResult<A> {
    pub(crate) states: usize,
    pub(crate) transitions: u64,
    pub(crate) depth: usize,
    /// Whether all states were explored.
    pub(crate) complete: bool,
    pub(crate) reached: u64,
    /// The violated invariant, and the shortest sequence of actions that violates it.
    pub(crate) violation: Option<(String, Vec<A>)>,
}

/// A hasher that returns fingerprints unchanged, because they are hashes already.
#[derive(Default)]
pub(crate) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are looked up");
    }

    fn write_u64(&mut self, n: u64) {
        self.0 = n;
    }
}

type Visited = HashMap<u64, (u64, u32), BuildHasherDefault<IdentityHasher>>;

struct Successor<S> {
    parent: u64,
    index: u32,
    fingerprint: u64,
    state: S,
    violation: Option<String>,
}

/// Explores up to `max_states` states, level by level, on two threads.
///
/// States are compared by a 64-bit fingerprint. With ten million states, the chance of any collision is below
/// one in a hundred thousand.
pub(crate) fn search<M: Model>(model: &M, max_states: usize) -> SearchResult<M::Action> {
    let start = model.start();
    let root = model.fingerprint(&start);
    let mut visited = Visited::default();
    visited.insert(root, (root, u32::MAX));
    let mut result = SearchResult {
        states: 1,
        transitions: 0,
        depth: 0,
        complete: true,
        reached: model.reached(&start),
        violation: None,
    };
    let mut level = vec![(root, start)];
    while !level.is_empty() {
        let middle = level.len() / 2;
        let (left, right) = level.split_at(middle);
        let visited_ref = &visited;
        let (a, b) = std::thread::scope(|s| {
            let a = s.spawn(move || expand(model, left, visited_ref));
            let b = expand(model, right, visited_ref);
            (a.join().expect("the other half of the level"), b)
        });
        let mut next = Vec::new();
        for (successors, transitions) in [a, b] {
            result.transitions += transitions;
            for new in successors {
                if visited.contains_key(&new.fingerprint) {
                    continue;
                }
                visited.insert(new.fingerprint, (new.parent, new.index));
                result.reached |= model.reached(&new.state);
                if let Some(invariant) = new.violation {
                    result.states = visited.len();
                    result.violation = Some((invariant, path_to(model, &visited, root, new.fingerprint)));
                    return result;
                }
                next.push((new.fingerprint, new.state));
            }
        }
        result.states = visited.len();
        if next.is_empty() {
            break;
        }
        result.depth += 1;
        if visited.len() >= max_states {
            result.complete = false;
            break;
        }
        level = next;
    }
    result
}

fn expand<M: Model>(
    model: &M,
    level: &[(u64, M::State)],
    visited: &Visited,
) -> (Vec<Successor<M::State>>, u64) {
    let mut successors: Vec<Successor<M::State>> = Vec::new();
    let mut discovered: HashMap<u64, (), BuildHasherDefault<IdentityHasher>> = HashMap::default();
    let mut transitions = 0;
    let mut actions = Vec::new();
    for (parent, state) in level {
        actions.clear();
        model.actions(state, &mut actions);
        for (index, action) in actions.iter().enumerate() {
            let mut next = state.clone();
            model.apply(&mut next, *action);
            transitions += 1;
            let fingerprint = model.fingerprint(&next);
            let violation = model.violation(&next);
            if !visited.contains_key(&fingerprint) && discovered.insert(fingerprint, ()).is_none() {
                successors.push(Successor {
                    parent: *parent,
                    index: index as u32,
                    fingerprint,
                    state: next,
                    violation,
                });
            }
        }
    }
    (successors, transitions)
}

/// Reconstructs the actions that lead from the initial state to the state with the fingerprint `to`.
///
/// Follows the parent links back to the start, then replays the steps.
fn path_to<M: Model>(model: &M, visited: &Visited, root: u64, to: u64) -> Vec<M::Action> {
    let mut indices = Vec::new();
    let mut at = to;
    while at != root {
        let (parent, index) = visited[&at];
        indices.push(index);
        at = parent;
    }
    let mut state = model.start();
    let mut actions = Vec::new();
    indices
        .iter()
        .rev()
        .map(|index| {
            actions.clear();
            model.actions(&state, &mut actions);
            let action = actions[*index as usize];
            model.apply(&mut state, action);
            action
        })
        .collect()
}
