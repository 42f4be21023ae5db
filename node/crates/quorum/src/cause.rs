//! The table of causes: name, level and next step.

/// How much a cause affects the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The member works, but something around it is wrong. No probe fails.
    Warning,
    /// The member may still serve, but the quorum must not depend on it: `/health` fails, and
    /// `Status` has an error.
    Degraded,
    /// The member cannot serve writes: `/readyz` fails as well.
    Unavailable,
}

macro_rules! causes {
    ($($name:ident, $level:ident, $next_step:literal;)*) => {
        /// What is wrong. The names are part of the interface.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Cause {
            $($name,)*
            /// One that a later version has added, or an error that names none.
            Unknown,
        }

        impl Cause {
            /// All causes that a member of this version reports. One that can explain another comes before it.
            pub const ALL: &[Cause] = &[$(Cause::$name,)*];

            /// The name in errors, metrics and JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $(Cause::$name => stringify!($name),)*
                    Cause::Unknown => "Unknown",
                }
            }

            /// How much it affects the member.
            pub fn level(self) -> Level {
                match self {
                    $(Cause::$name => Level::$level,)*
                    Cause::Unknown => Level::Degraded,
                }
            }

            /// What the person on call should do.
            pub fn next_step(self) -> &'static str {
                match self {
                    $(Cause::$name => $next_step,)*
                    Cause::Unknown => "read its log",
                }
            }
        }
    };
}

causes! {
    DiskHangs, Degraded, "repair or replace the disk, and restart or remove no other member meanwhile";
    DiskFails, Degraded, "free space on the disk, or repair it";
    DiskSlow, Degraded, "find out what else uses the disk, or move the member to a faster one";
    Damaged, Degraded, "it repairs itself from any intact member; if this lasts, its log has the reason and the damaged keys";
    Diverged, Degraded, "compare the keys of the members before you replace one, because the majority can be wrong";
    Repaired, Warning, "check the disk and the memory of this machine, then delete that file";
    PacketLoss, Warning, "check the links, the MTU and the firewall between the members";
    CpuThrottled, Warning, "raise or remove the CPU limit of the member, or reduce its load";
    FilesUsedUp, Warning, "find the client that leaks connections with `ss -tn` at the member, or raise the limit of open files";
    ClockDiffers, Warning, "synchronize the clocks of the machines";
    LogBlocked, Warning, "check the program or the disk that receives the member's log";
    ColdReads, Warning, "give the member enough memory for its database, or a faster disk";
    CutOff, Unavailable, "check the network and the firewall between this member and the others";
    FallsBehind, Unavailable, "check the disk and the CPU of this member, and whether large packets from the leader reach it";
    Unstable, Unavailable, "find the cause of the earlier outages in the member's log; it returns by itself";
    NoQuorum, Unavailable, "start the members that are down, or reconnect them";
    NothingCommits, Unavailable, "check the disks of all members, and whether large packets pass between them";
    Overloaded, Warning, "find the client that causes the load with `quorate top`, or give the members more resources";
}

impl Cause {
    /// The cause with this name.
    pub fn named(name: &str) -> Cause {
        Cause::ALL.iter().copied().find(|cause| cause.name() == name).unwrap_or(Cause::Unknown)
    }

    /// Whether all members suffer from it, so that it counts against none of them.
    pub fn is_about_cluster(self) -> bool {
        matches!(self, Cause::NoQuorum | Cause::NothingCommits)
    }
}

impl Level {
    /// The name in a member's health report.
    pub fn name(self) -> &'static str {
        match self {
            Level::Warning => "warning",
            Level::Degraded => "degraded",
            Level::Unavailable => "unavailable",
        }
    }

    /// The level with this name. One that a later version has added counts against the member.
    pub fn named(name: &str) -> Level {
        let others = [Level::Warning, Level::Unavailable];
        others.into_iter().find(|level| level.name() == name).unwrap_or(Level::Degraded)
    }
}
