//! The exhaustive search, and the random walks.

use std::fmt;

use crate::fingerprint::{Table, fingerprint};
use crate::invariants::{check_at_rest, check_safety};
use crate::steps::{Event, Step};
use crate::world::World;

/// A longer run counts as a livelock.
const STEPS_MAX: usize = 2000;

/// A run that breaks a property.
pub struct Counterexample {
    property: &'static str,
    steps: Vec<Step>,
}

impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}, after:", self.property)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step:?}"))
    }
}

/// A depth-first search. Events are counted, and only an event enables a repair, so every cycle is a livelock.
struct Search<'a> {
    events: &'a [Event],
    /// The visited states, each with whether it is on the current path.
    visited: Table<bool>,
    path: Vec<Step>,
}

/// Explores every run in which `events` happen in this order, or only the first few. Returns the number of states.
pub fn explore(world: &World, events: &[Event]) -> Result<usize, Counterexample> {
    let mut search = Search { events, visited: Table::default(), path: Vec::new() };
    match search.visit(world, fingerprint(world)) {
        Ok(()) => Ok(search.visited.len()),
        Err(property) => Err(Counterexample { property, steps: search.path }),
    }
}

/// Scripts that lead to a state from which to search.
impl World {
    pub fn then(self, steps: &[Step]) -> Self {
        steps.iter().fold(self, |world, &step| world.after(step))
    }

    /// Lets the hosts work, lowest first, until the state is the wanted one.
    pub fn until(mut self, is_wanted: impl Fn(&Self) -> bool) -> Self {
        while !is_wanted(&self) {
            let mut next = self.automatic_steps().into_iter().map(|step| self.after(step));
            let changed = next.find(|next| fingerprint(next) != fingerprint(&self));
            self = changed.unwrap_or_else(|| unreachable!("the script is stuck in {self:?}"));
        }
        self
    }
}

impl Search<'_> {
    fn visit(&mut self, world: &World, key: u64) -> Result<(), &'static str> {
        check_safety(world)?;
        self.visited.insert(key, true);
        let mut is_at_rest = true;
        for step in world.automatic_steps() {
            is_at_rest &= !self.follow(step, &world.after(step), key)?;
        }
        if is_at_rest {
            check_at_rest(world)?;
        }
        for step in world.repairs() {
            self.follow(step, &world.after(step), key)?;
        }
        for step in self.events.get(world.events).map(|&event| world.event_steps(event)).unwrap_or_default() {
            self.follow(step, &World { events: world.events + 1, ..world.after(step) }, key)?;
        }
        self.visited.insert(key, false);
        Ok(())
    }

    /// Returns whether the step has changed the state, whose fingerprint was `previous`.
    fn follow(&mut self, step: Step, next: &World, previous: u64) -> Result<bool, &'static str> {
        let key = fingerprint(next);
        self.path.push(step);
        match self.visited.get(&key) {
            None if self.path.len() < STEPS_MAX / 4 => self.visit(next, key)?,
            None | Some(true) if key != previous => return Err("a livelock"),
            _ => {}
        }
        self.path.pop();
        Ok(key != previous)
    }
}

/// A reproducible sequence of choices.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 += 1;
        (fingerprint(&(self.0, self.0)) % limit as u64) as usize
    }

    fn take<T>(&mut self, items: &mut Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }
}

/// Follows one random run, in which `events` happen in any order, until all faults are repaired.
pub fn walk(hosts: usize, events: &[Event], seed: u64) -> Result<(), Counterexample> {
    let mut steps = Vec::new();
    walk_from(World::new(hosts), events.to_vec(), Random(seed << 32), &mut steps)
        .map_err(|property| Counterexample { property, steps })
}

fn walk_from(
    mut world: World,
    mut events: Vec<Event>,
    mut random: Random,
    path: &mut Vec<Step>,
) -> Result<(), &'static str> {
    // The mean number of steps between two events. Some runs are hectic, and in others most recoveries finish.
    let pace = 4 << random.below(4);
    while path.len() < STEPS_MAX {
        let (key, mut steps) = (fingerprint(&world), world.automatic_steps());
        let mut candidates =
            std::iter::from_fn(|| random.take(&mut steps)).map(|step| (step, world.after(step)));
        let automatic = candidates.find(|(_, next)| fingerprint(next) != key);
        if automatic.is_none() {
            check_at_rest(&world)?;
        }
        let is_disturbed = automatic.is_none() || random.below(pace) < 2;
        let outside = if is_disturbed { disturb(&world, &mut events, &mut random) } else { None };
        let Some((step, next)) = outside.map(|step| (step, world.after(step))).or(automatic) else {
            return Ok(());
        };
        path.push(step);
        world = next;
        check_safety(&world)?;
    }
    Err("a livelock")
}

/// Chooses a repair, or uses up one of the events that can happen now.
fn disturb(world: &World, events: &mut Vec<Event>, random: &mut Random) -> Option<Step> {
    let repair = random.take(&mut world.repairs());
    if repair.is_some() && random.below(3) > 0 {
        return repair;
    }
    let mut untried: Vec<_> = (0..events.len()).collect();
    while let Some(index) = random.take(&mut untried) {
        if let Some(step) = random.take(&mut world.event_steps(events[index])) {
            events.swap_remove(index);
            return Some(step);
        }
    }
    repair
}
