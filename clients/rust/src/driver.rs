//! The background task of a lease. It connects the state machine to the clock and the network.

use std::sync::{Arc, Mutex};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;

use crate::api::{self, Call, Traffic};
use crate::background::{Background, PendingRelease, lock};
use crate::clock::Moment;
use crate::hedges::Hedges;
use crate::http::Route;
use crate::machine::{Body, Machine, Operation, Request, Response, Step};
use crate::{Client, Error, Outage};

/// The three requests of a lease, without the option `wait`, which is added for each send.
pub(crate) struct Calls {
    pub acquire: Call,
    pub extend: Call,
    pub release: Call,
}

/// The state machine of a lease, shared by its background task and its handles.
pub(crate) struct SharedMachine {
    machine: watch::Sender<Machine>,
    /// Wakes the task after a handle has changed the machine.
    wake: Notify,
    /// Keeps other takers out, if the lease was taken over. Its loss ends no work.
    exclusion: Mutex<Option<Driver>>,
}

impl SharedMachine {
    /// Reads the machine. The clock is read under the lock, here and in [`Self::update`], so that
    /// the machine never sees time go backwards.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Machine, Moment) -> T) -> T {
        read(&self.machine.borrow(), Moment::now())
    }

    /// Changes the machine from outside its task, and wakes the task.
    pub(crate) fn command<T>(&self, change: impl FnOnce(&mut Machine, Moment) -> T) -> T {
        let result = self.update(change);
        self.wake.notify_one();
        result
    }

    /// Returns a receiver that is notified when the machine may have changed.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Machine> {
        self.machine.subscribe()
    }

    pub(crate) fn set_exclusion(&self, exclusion: Driver) {
        *lock(&self.exclusion) = Some(exclusion);
    }

    /// Lets the next taker in.
    pub(crate) async fn release_exclusion(&self) {
        let exclusion = lock(&self.exclusion).take();
        if let Some(mut exclusion) = exclusion {
            exclusion.machine.command(Machine::release);
            let _ = exclusion.join().await;
        }
    }

    /// Passes a command to the lock that keeps other takers out, if there is one.
    fn command_exclusion(&self, change: fn(&mut Machine, Moment)) {
        if let Some(exclusion) = &*lock(&self.exclusion) {
            exclusion.machine.command(change);
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut Machine, Moment) -> T) -> T {
        let mut result = None;
        self.machine
            .send_modify(|machine| result = Some(change(machine, Moment::now())));
        result.expect("send_modify calls the closure")
    }
}

/// Owns the task of a lease. Dropping it cancels the acquire or releases the lease.
pub(crate) struct Driver {
    pub machine: Arc<SharedMachine>,
    client: Client,
    task: JoinHandle<()>,
    /// Passes the task a receiver of `releases` when the driver is dropped. The task drops the
    /// receiver when it ends, which lets [`Client::flush`] return.
    releasing: Option<oneshot::Sender<(watch::Receiver<()>, PendingRelease)>>,
}

/// A driver with several owners. It is `None` once it was taken out.
pub(crate) type SharedDriver = Arc<Mutex<Option<Driver>>>;

impl Driver {
    pub(crate) fn spawn(client: Client, machine: Machine, calls: Calls) -> Result<Self, Error> {
        let machine = Arc::new(SharedMachine {
            machine: watch::Sender::new(machine),
            wake: Notify::new(),
            exclusion: Mutex::default(),
        });
        let (releasing, in_progress) = oneshot::channel();
        let task = Background::start()?.spawn({
            let (client, machine) = (client.clone(), Arc::clone(&machine));
            async move {
                drive(&client, &machine, &calls).await;
                drop(in_progress);
            }
        });
        Ok(Self {
            machine,
            client,
            task,
            releasing: Some(releasing),
        })
    }

    /// Waits for the end of the task, and returns the result of the machine.
    pub(crate) async fn join(&mut self) -> Result<(), Error> {
        let _ = (&mut self.task).await;
        let result = self.machine.read(|machine, _| machine.result());
        let detail = "the task of the lease has panicked";
        result.unwrap_or_else(|| Err(Error::unavailable(Outage::Disconnected, detail)))
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(releasing) = self.releasing.take().filter(|to| !to.is_closed()) {
            let _ = releasing.send((self.client.0.releases.subscribe(), PendingRelease::new()));
        }
        self.machine.command(Machine::release);
    }
}

async fn drive(client: &Client, machine: &SharedMachine, calls: &Calls) {
    let started = Moment::now();
    let _counted = Arc::clone(&client.0.drivers);
    let mut in_flight = FuturesUnordered::new();
    let mut is_releasing = false;
    // Whether a gateway has responded to a release.
    let mut has_ended = false;
    // `None` until the grant. Then it holds the result of trying to get a permit for long polls.
    let mut long_polls = None;
    let mut hedges = Hedges::new(&client.0.hedging, &client.0.gateways);
    loop {
        let (step, is_lost) = machine.update(|machine, now| (machine.poll(now), machine.is_lost()));
        if is_lost {
            machine.command_exclusion(Machine::cancel);
        }
        match step {
            Step::Send(request) => {
                if request.operation == Operation::Release && !is_releasing {
                    // Closing the connection of a long poll ends it in the gateway.
                    in_flight.clear();
                    is_releasing = true;
                }
                if hedges.admit(request, in_flight.len()) {
                    let route = route(request, &mut hedges);
                    in_flight.push(send(client, machine, calls, request, route));
                }
            }
            Step::Wait(until) => tokio::select! {
                Some(response) = in_flight.next() => machine.update(|machine, now| {
                    has_ended |= response.request.operation == Operation::Release
                        && !matches!(&response.result, Err(failure) if failure.error.outage().is_some());
                    hedges.on_response(&response, in_flight.len());
                    if client.0.gateways.is_reached_since(started) {
                        machine.on_client_reached();
                    }
                    machine.on_response(now, response);
                    if machine.grant.is_some() && long_polls.is_none() {
                        let permit = long_polls.insert(client.0.long_polls.try_acquire());
                        if permit.is_err() {
                            machine.disable_long_polls();
                        }
                    }
                }),
                request = hedges.take_deferred() => {
                    if machine.read(Machine::check).is_ok() {
                        let route = route(request, &mut hedges);
                        in_flight.push(send(client, machine, calls, request, route));
                    }
                }
                () = until.sleep_towards(), if until != Moment::NEVER => {}
                () = machine.wake.notified() => {}
            },
            Step::Done => break,
        }
    }
    // The next taker must not continue a lease whose release is still under way, or whose work
    // was abandoned.
    if has_ended {
        machine.release_exclusion().await;
    } else {
        machine.command_exclusion(Machine::abandon);
    }
}

fn route(request: Request, hedges: &mut Hedges<'_>) -> Route {
    Route {
        gateway: request.gateway,
        timeout: request.timeout,
        needs_new_connection: hedges.needs_new_connection(request),
    }
}

async fn send(
    client: &Client,
    machine: &SharedMachine,
    calls: &Calls,
    request: Request,
    route: Route,
) -> Response {
    let gateways = &client.0.gateways;
    let mut call = match request.operation {
        Operation::Acquire => calls.acquire.clone(),
        Operation::Extend => calls.extend.clone(),
        Operation::Release => match machine.read(|machine, _| machine.release_token) {
            Some(token) => (calls.release.clone()).option("fencing_token", token.to_string()),
            None => calls.release.clone(),
        },
    };
    call.will_wait &= request.will_wait;
    call.waited = request.waited;
    if request.wait.as_millis() > 0 {
        call = call.option("wait", api::duration(request.wait));
        call.traffic = match request.operation {
            Operation::Acquire if client.0.has_several_drivers() => Traffic::Waits,
            Operation::Extend if client.0.has_several_long_polls() => Traffic::Polls,
            _ => Traffic::Quick,
        };
    }
    let (sent, result) = if request.operation == Operation::Release {
        let (sent, result) = gateways.send(&call, route).await;
        (sent, result.map(Body::Release))
    } else {
        let (sent, result) = gateways.send(&call, route).await;
        (sent, result.map(Body::Lease))
    };
    if let Err(failure) = &result
        && (request.operation != Operation::Acquire
            || (!request.is_retry
                && failure.error.outage().is_some()
                && !failure.error.is_crowded()))
    {
        let (operation, error) = (request.operation, &failure.error);
        tracing::warn!(path = call.path, ?operation, %error, "a request for a lease failed");
    }
    Response {
        request,
        sent,
        result,
    }
}
