//! The simulated network: partitions, and message loss, delay, duplication and reordering.

use crate::chance::Chance;
use crate::queue::Time;

/// The maximum number of members in a simulation, including stopped ones.
const MEMBERS_MAX: usize = 32;

/// The network conditions during and after the fault phase.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// Lost messages per 1,000.
    pub loss: u64,
    /// Duplicated messages per 1,000.
    pub repeats: u64,
    /// The shortest and the longest delay of a message.
    pub delay: (Time, Time),
    /// Messages per 1,000 that take longer, and their maximum extra delay.
    pub stragglers: (u64, Time),
    /// Links keep the order of messages.
    pub in_order: bool,
    /// After the fault phase, the maximum delay that is added to the shortest one.
    pub healed: Time,
}

/// A kind of network partition.
#[derive(Clone, Copy, Debug)]
pub enum Cut {
    /// Two groups that receive no messages from each other.
    Full,
    /// Two groups, of which only one receives messages from the other.
    OneWay,
    /// Some links, in both directions.
    Partial,
    /// One member that neither sends nor receives.
    Alone(usize),
    /// One member that sends, but receives nothing.
    Deaf(usize),
    /// One member that receives, but whose messages do not arrive.
    Mute(usize),
    /// The link between two members, in both directions.
    Link(usize, usize),
}

/// The links from each member to each other member.
#[derive(Debug)]
pub struct Network {
    conditions: Conditions,
    /// For each sender, one bit for each receiver that its messages do not reach.
    cut: [u32; MEMBERS_MAX],
    /// When the last message on each link arrives, for networks that keep the order.
    arrival: [[Time; MEMBERS_MAX]; MEMBERS_MAX],
    /// The faults have ended.
    healed: bool,
}

impl Network {
    /// A network in which all links work.
    pub fn new(conditions: Conditions) -> Network {
        Network {
            conditions,
            cut: [0; MEMBERS_MAX],
            arrival: [[0; MEMBERS_MAX]; MEMBERS_MAX],
            healed: false,
        }
    }

    /// Whether messages arrive on this link.
    pub fn reaches(&self, from: usize, to: usize) -> bool {
        self.cut[from] & (1 << to) == 0
    }

    /// The arrival times of a message that is sent now: none, one or two.
    pub fn arrivals(
        &mut self,
        chance: &mut Chance,
        now: Time,
        (from, to): (usize, usize),
    ) -> [Option<Time>; 2] {
        if !self.reaches(from, to) {
            return [None, None];
        }
        if self.healed {
            let Conditions { delay: (least, _), healed, .. } = self.conditions;
            return [Some(now + least + 1 + chance.below(healed)), None];
        }
        if chance.permille(self.conditions.loss) {
            return [None, None];
        }
        let first = self.arrival(chance, now, from, to);
        let repeated = chance.permille(self.conditions.repeats);
        [Some(first), repeated.then(|| now + self.delay(chance) * 4)]
    }

    fn arrival(&mut self, chance: &mut Chance, now: Time, from: usize, to: usize) -> Time {
        let time = now + self.delay(chance);
        if !self.conditions.in_order {
            return time;
        }
        let last = &mut self.arrival[from][to];
        *last = time.max(*last);
        *last
    }

    fn delay(&self, chance: &mut Chance) -> Time {
        let Conditions { delay: (least, most), stragglers: (share, longer), .. } = self.conditions;
        let delay = chance.between(least, most);
        if chance.permille(share) {
            return delay + chance.below(longer);
        }
        delay
    }

    /// Cuts some links between the first `count` members.
    pub fn cut(&mut self, cut: Cut, count: usize, chance: &mut Chance) {
        let all = (1_u32 << count) - 1;
        let group = (chance.next() as u32) & all;
        for from in 0..count {
            let inside = group & (1 << from) != 0;
            self.cut[from] |= match cut {
                Cut::Full if inside => all & !group,
                Cut::Full => group,
                Cut::OneWay if inside => 0,
                Cut::OneWay => group,
                Cut::Partial | Cut::Link(..) => 0,
                Cut::Alone(member) | Cut::Mute(member) if from == member => all,
                Cut::Alone(member) | Cut::Deaf(member) if from != member => 1 << member,
                Cut::Alone(_) | Cut::Mute(_) | Cut::Deaf(_) => 0,
            };
        }
        if let Cut::Link(one, other) = cut {
            self.cut[one] |= 1 << other;
            self.cut[other] |= 1 << one;
        }
        if let Cut::Partial = cut {
            for _ in 0..=count {
                let (one, other) = (chance.place(count), chance.place(count));
                self.cut[one] |= 1 << other;
                self.cut[other] |= 1 << one;
            }
        }
    }

    /// Whether any link is cut.
    pub fn is_cut(&self) -> bool {
        self.cut.iter().any(|&cut| cut != 0)
    }

    /// Repairs all links.
    pub fn reconnect(&mut self) {
        self.cut = [0; MEMBERS_MAX];
    }

    /// Ends the fault phase: from now on every message arrives promptly, unless its link is cut
    /// again.
    pub fn heal(&mut self) {
        self.reconnect();
        self.healed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONDITIONS: Conditions = Conditions {
        loss: 0,
        repeats: 0,
        delay: (10, 20),
        stragglers: (500, 1_000),
        in_order: true,
        healed: 5,
    };

    #[test]
    fn messages_keep_their_order_on_a_link_in_order() {
        let (mut network, mut chance) = (Network::new(CONDITIONS), Chance::new(1));
        let mut last = 0;
        for now in 0..200 {
            let [Some(first), None] = network.arrivals(&mut chance, now, (0, 1)) else {
                panic!("a message is lost or repeated");
            };
            assert!(first >= last && first >= now + 10);
            last = first;
        }
    }

    #[test]
    fn a_cut_link_carries_no_message_until_it_is_repaired() {
        let (mut network, mut chance) = (Network::new(CONDITIONS), Chance::new(1));
        network.cut(Cut::Deaf(2), 3, &mut chance);
        assert!(!network.reaches(0, 2) && network.reaches(2, 0) && network.is_cut());
        assert_eq!(network.arrivals(&mut chance, 7, (1, 2)), [None, None]);
        network.reconnect();
        network.cut(Cut::Mute(2), 3, &mut chance);
        assert!(network.reaches(0, 2) && !network.reaches(2, 0));
        network.reconnect();
        network.cut(Cut::Alone(0), 3, &mut chance);
        assert!(!network.reaches(0, 1) && !network.reaches(1, 0) && network.reaches(1, 2));
        network.heal();
        let [Some(arrival), None] = network.arrivals(&mut chance, 7, (1, 0)) else {
            panic!("a healed network loses a message");
        };
        assert!((18..=22).contains(&arrival), "the shortest delay, and up to 5 more");
    }
}
