//! The state that the tasks of a run share. No task keeps a part of it borrowed while it waits.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use futures::future::{Either, select};
use platform::{Rng as _, SeededRng};
use simkernel::Kernel;

use crate::calls::Login;
use crate::cluster::Cluster;
use crate::executor::Task;
use crate::properties::{Observation, Properties};
use crate::report::Counters;
use crate::settings::{Settings, pick};
use crate::subject::Subject;
use crate::trace::Trace;
use crate::violation::{Checked, Violation};
use crate::{FAULTS_TO_US, Options};

const MICROSECOND_NS: u64 = 1000;

pub(crate) struct World {
    pub subject: Rc<Subject>,
    pub options: Options,
    pub settings: Settings,
    pub kernel: RefCell<Kernel>,
    pub rng: RefCell<SeededRng>,
    pub cluster: RefCell<Cluster>,
    pub properties: RefCell<Properties>,
    pub counters: RefCell<Counters>,
    pub trace: RefCell<Trace>,
    /// The highest revision that a client has received.
    pub revision: Cell<i64>,
    /// The last login of the tasks that administer the cluster.
    pub root: RefCell<Option<Login>>,
    /// How often the watchers were asked to check that they have all events.
    pub watch_checks: Cell<u64>,
    pub operator_has_ended: Cell<bool>,
    /// The members are being stopped for good.
    pub is_stopping: Cell<bool>,
    /// The tasks that the executor has not taken yet.
    pub spawned: RefCell<Vec<Task>>,
    /// The run ends when it has one.
    pub result: RefCell<Option<Checked>>,
}

impl World {
    pub(crate) fn new(subject: Rc<Subject>, kernel: Kernel, seed: u64, options: Options) -> World {
        // Not the kernel's sequence of numbers.
        let mut rng = SeededRng::new(SeededRng::new(seed).next_u64());
        let settings = Settings::draw(&mut rng, seed, options);
        World {
            subject,
            options,
            properties: RefCell::new(Properties::new(settings.quota_bytes, options.unchecked)),
            settings,
            kernel: RefCell::new(kernel),
            rng: RefCell::new(rng),
            cluster: RefCell::default(),
            counters: RefCell::default(),
            trace: RefCell::new(Trace::new(options.print)),
            revision: Cell::new(1),
            root: RefCell::default(),
            watch_checks: Cell::default(),
            operator_has_ended: Cell::default(),
            is_stopping: Cell::default(),
            spawned: RefCell::default(),
            result: RefCell::default(),
        }
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.kernel.borrow().now() / MICROSECOND_NS
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.now_us() < FAULTS_TO_US
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawned.borrow_mut().push(Box::pin(task));
    }

    pub(crate) async fn sleep(&self, us: u64) {
        let until_ns = self.kernel.borrow().now() + us * MICROSECOND_NS;
        let mut is_set = false;
        poll_fn(|cx| {
            let mut kernel = self.kernel.borrow_mut();
            if kernel.now() >= until_ns {
                return Poll::Ready(());
            }
            // A task keeps its waker.
            if !std::mem::replace(&mut is_set, true) {
                kernel.wake_owner_at(until_ns, cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// The result of a future, unless it takes longer.
    pub(crate) async fn within<T>(&self, us: u64, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), pin!(self.sleep(us))).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }

    pub(crate) fn between(&self, range: Range<u64>) -> u64 {
        range.start + self.rng.borrow_mut().below(range.end - range.start)
    }

    pub(crate) fn one_in(&self, count: u64) -> bool {
        self.rng.borrow_mut().one_in(count)
    }

    /// One of at least one choice.
    pub(crate) fn pick<T: Copy>(&self, choices: &[T]) -> T {
        pick(&mut self.rng.borrow_mut(), choices)
    }

    /// Counts a rare path.
    pub(crate) fn reach(&self, path: &'static str) {
        self.counters.borrow_mut().reach(path);
    }

    /// Adds a detail to the trace.
    pub(crate) fn line(&self, text: fmt::Arguments<'_>) {
        self.trace.borrow_mut().line(self.now_us(), text, false);
    }

    /// Adds a line that the timeline of a failure shows however old it is.
    pub(crate) fn headline(&self, text: fmt::Arguments<'_>) {
        self.trace.borrow_mut().line(self.now_us(), text, true);
    }

    /// Has the properties check an observation, as soon as the committed log allows it.
    pub(crate) fn observe(&self, observation: Observation) {
        self.properties.borrow_mut().observe(self.now_us(), observation);
    }

    /// Ends the run if a property is violated.
    pub(crate) fn check(&self, checked: Checked) {
        if let Err(violation) = checked
            && !self.options.unchecked.contains(&violation.property)
        {
            self.result.borrow_mut().get_or_insert(Err(violation));
        }
    }

    pub(crate) fn violate(&self, property: &'static str, description: String) {
        self.check(Err(Violation::new(property, description)));
    }
}
