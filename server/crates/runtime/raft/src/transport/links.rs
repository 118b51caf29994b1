//! [`Links`], which keeps one link per traffic class to each other member, and finds a route around a broken network link.
//!
//! Either member dials when it needs a link, in a task that no caller can cancel. If the other member does not respond, the
//! dialer asks its neighbours for their routes, and uses them as proxies. Two members that have several links agree on the best one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use kalam_model::{ClusterId, MemberId};
use parking_lot::Mutex;

use super::connection::Connection;
use super::link::{Channel, Link};
use super::messages::{Hello, Refusal, Route, TrafficClass};
use super::peers::Peer;
use super::proxy::open;
use crate::environment::{Environment, InjectedBug, Instant, instant, sleep, timeout};
use crate::records;
use crate::watched::Watched;

/// The pause after a failed dial. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_millis(800);

/// How long a direct attempt runs alone, and how long the neighbours may take to name their routes.
const ROUTE_WAIT_MAX: Duration = Duration::from_millis(500);

const PROXIES_MAX: usize = 3;

/// How often the dialer of a link checks whether the link is still needed, or whether its proxies are.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// The number of reviews for which a replaced link stays open, so that its exchanges can finish.
const RETIRED_REVIEWS_MAX: u32 = 15;

/// A function that serves a member's new channel. It must not block.
type ChannelHandler = Box<dyn Fn(Hello, Channel) + Send + Sync>;

/// The links of this node.
pub(crate) struct Links<E: Environment> {
    pub environment: Arc<E>,
    pub cluster: ClusterId,
    pub member: MemberId,
    address: String,
    by_peer: Mutex<BTreeMap<(MemberId, TrafficClass), PeerLinks<E>>>,
    handler: OnceLock<ChannelHandler>,
}

/// The links to one member in one traffic class.
struct PeerLinks<E: Environment> {
    /// The best link is first.
    links: Vec<Arc<RoutedLink>>,
    /// The signal of the dial in progress, which is set when there is a link or the dial has failed.
    dial: Option<Arc<Watched<bool>>>,
    failure: Option<DialFailure<E>>,
}

struct DialFailure<E: Environment> {
    kind: io::ErrorKind,
    message: String,
    at: Instant<E>,
    backoff: Duration,
}

struct RoutedLink {
    link: Arc<Link>,
    dialer: MemberId,
    /// The address of the other member.
    address: String,
    /// The proxies, nearest first.
    route: Route,
}

impl<E: Environment> Default for PeerLinks<E> {
    fn default() -> Self {
        Self {
            links: Vec::new(),
            dial: None,
            failure: None,
        }
    }
}

impl<E: Environment> PeerLinks<E> {
    fn finish_dial(&mut self) {
        if let Some(dial) = self.dial.take() {
            dial.set(true);
        }
    }

    /// Orders the links in the same way as the other member does. The newest of equal links is first, because its dialer has given up
    /// the others.
    fn rank_links(&mut self) {
        self.links
            .sort_by_key(|link| (link.route.len(), link.dialer));
        for (rank, link) in self.links.iter().enumerate() {
            link.link.set_retired(rank > 0);
        }
    }
}

impl<E: Environment> Links<E> {
    pub fn new(environment: Arc<E>, cluster: ClusterId, member: MemberId, address: String) -> Self {
        Self {
            environment,
            cluster,
            member,
            address,
            by_peer: Mutex::default(),
            handler: OnceLock::new(),
        }
    }

    pub fn serve_channels(&self, handler: impl Fn(Hello, Channel) + Send + Sync + 'static) {
        self.handler.get_or_init(|| Box::new(handler));
    }

    /// Opens a channel. Without a link, it waits for one dial, or repeats the error of the last dial during the backoff.
    pub(super) async fn open_channel(
        self: &Arc<Self>,
        peer: &Peer,
        class: TrafficClass,
        hello: &Hello,
    ) -> io::Result<Channel> {
        let mut has_dialed = false;
        loop {
            let dial = {
                let mut by_peer = self.by_peer.lock();
                let state = by_peer.entry((peer.member, class)).or_default();
                match (state.links.first(), &state.failure) {
                    (Some(best), _) => return Ok(best.link.open(&records::encode(hello))),
                    (None, Some(failure))
                        if has_dialed || instant::<E>() < failure.at + failure.backoff =>
                    {
                        return Err(io::Error::new(failure.kind, failure.message.clone()));
                    }
                    (None, None) if has_dialed => return Err(io::ErrorKind::ConnectionReset.into()),
                    (None, _) => Arc::clone(state.dial.get_or_insert_with(|| {
                        self.environment
                            .spawn(Arc::clone(self).dial(peer.clone(), class));
                        Arc::default()
                    })),
                }
            };
            has_dialed = dial.wait_until(|is_finished| *is_finished).await;
        }
    }

    /// Opens a connection of its own, on the route of the member's links.
    pub(super) async fn open_dedicated(
        &self,
        peer: &Peer,
        hello: &Hello,
    ) -> io::Result<Connection<E::Stream>> {
        let route = self.route_to(peer.member).unwrap_or_default();
        open(&*self.environment, &route, &peer.address, hello).await
    }

    /// Runs a link that another member has dialed through the proxies of `route`.
    pub async fn accept(
        &self,
        (dialer, address): (MemberId, String),
        class: TrafficClass,
        mut route: Route,
        connection: Connection<E::Stream>,
    ) {
        route.reverse();
        let link = RoutedLink {
            link: Link::new(false),
            dialer,
            address,
            route,
        };
        self.run(
            dialer,
            class,
            &self.add(dialer, class, link),
            connection,
            std::future::pending(),
        )
        .await;
    }

    /// Returns the members whose best link of a traffic class runs through proxies.
    pub fn proxied_members(&self) -> BTreeSet<MemberId> {
        let by_peer = self.by_peer.lock();
        let proxied = by_peer.iter().filter(|(_, state)| {
            let best = state.links.first();
            best.is_some_and(|link| !link.route.is_empty())
        });
        proxied.map(|((member, _), _)| *member).collect()
    }

    /// Returns a number that changes while a slow transfer on any link advances.
    pub fn progress(&self) -> u64 {
        let by_peer = self.by_peer.lock();
        let links = by_peer.values().flat_map(|state| &state.links);
        links.map(|routed| routed.link.progress()).sum()
    }

    fn route_to(&self, member: MemberId) -> Option<Route> {
        Some(self.best_link(member, TrafficClass::Control)?.route.clone())
    }

    fn best_link(&self, member: MemberId, class: TrafficClass) -> Option<Arc<RoutedLink>> {
        self.by_peer
            .lock()
            .get(&(member, class))?
            .links
            .first()
            .cloned()
    }

    async fn dial(self: Arc<Self>, peer: Peer, class: TrafficClass) {
        let opened = match self.route_to(peer.member) {
            Some(route) => self.open_link(&peer, class, route).await,
            None => self.open_by_any_route(&peer, class).await,
        };
        let error = match opened {
            Ok((route, connection)) => {
                return self.run_dialed(peer, class, route, connection).await;
            }
            Err(error) => error,
        };
        let mut by_peer = self.by_peer.lock();
        let state = by_peer.entry((peer.member, class)).or_default();
        let backoff = state
            .failure
            .as_ref()
            .map_or(BACKOFF_MIN, |last| (last.backoff * 2).min(BACKOFF_MAX));
        state.failure = state.links.is_empty().then(|| DialFailure {
            kind: error.kind(),
            message: error.to_string(),
            at: instant::<E>(),
            backoff,
        });
        state.finish_dial();
    }

    /// Races a direct attempt against a later one through proxies. If both fail, returns the error of the direct attempt.
    async fn open_by_any_route(
        &self,
        peer: &Peer,
        class: TrafficClass,
    ) -> io::Result<(Route, Connection<E::Stream>)> {
        let direct = pin!(self.open_link(peer, class, Route::new()));
        let proxied = pin!(async {
            self.open_link(peer, class, self.find_route(peer.member).await?)
                .await
                .ok()
        });
        let direct = match select(direct, pin!(sleep::<E>(ROUTE_WAIT_MAX))).await {
            Either::Left((Ok(opened), _)) => return Ok(opened),
            Either::Left((Err(error), _)) => return proxied.await.ok_or(error),
            Either::Right(((), direct)) => direct,
        };
        match select(direct, proxied).await {
            Either::Left((Ok(opened), _)) | Either::Right((Some(opened), _)) => Ok(opened),
            Either::Left((Err(error), proxied)) => proxied.await.ok_or(error),
            Either::Right((None, direct)) => direct.await,
        }
    }

    async fn open_link(
        &self,
        peer: &Peer,
        class: TrafficClass,
        route: Route,
    ) -> io::Result<(Route, Connection<E::Stream>)> {
        let hello = Hello::Link {
            cluster: self.cluster,
            from: (self.member, self.address.clone()),
            to: peer.member,
            class,
            route: route.clone(),
        };
        let connection = open(&*self.environment, &route, &peer.address, &hello).await?;
        Ok((route, connection))
    }

    /// Returns the shortest route through a neighbour that has a link to the member.
    async fn find_route(&self, to: MemberId) -> Option<Route> {
        if self.environment.injects(InjectedBug::NoProxies) {
            return None;
        }
        let ask = |neighbour: Arc<RoutedLink>| async move {
            let mut channel = neighbour
                .link
                .open(&records::encode(&Hello::FindRoute { to }));
            let rest: Route = records::decode(&channel.receive().await.ok()?).ok()?;
            let route = [vec![neighbour.address.clone()], rest].concat();
            (route.len() <= PROXIES_MAX && !route.contains(&self.address)).then_some(route)
        };
        let mut asking = FuturesUnordered::from_iter(self.neighbours().into_iter().map(ask));
        let mut routes = Vec::new();
        let collecting = async {
            while routes.iter().all(|route: &Route| route.len() > 1)
                && let Some(route) = asking.next().await
            {
                routes.extend(route);
            }
        };
        timeout::<E, _>(ROUTE_WAIT_MAX, collecting).await;
        routes.into_iter().min_by_key(Vec::len)
    }

    /// Returns the direct links for control traffic.
    fn neighbours(&self) -> Vec<Arc<RoutedLink>> {
        let by_peer = self.by_peer.lock();
        let control = by_peer
            .iter()
            .filter(|((_, class), _)| *class == TrafficClass::Control);
        control
            .filter_map(|(_, state)| {
                state
                    .links
                    .first()
                    .filter(|link| link.route.is_empty())
                    .cloned()
            })
            .collect()
    }

    /// Runs a link that this member has dialed, until it fails or has been replaced for a while.
    async fn run_dialed(
        self: Arc<Self>,
        peer: Peer,
        class: TrafficClass,
        route: Route,
        connection: Connection<E::Stream>,
    ) {
        if class == TrafficClass::Control && !route.is_empty() {
            tracing::warn!(
                node = peer.member.0,
                ?route,
                "a node is reachable only through other nodes"
            );
        }
        let link = RoutedLink {
            link: Link::new(true),
            dialer: self.member,
            address: peer.address.clone(),
            route,
        };
        let link = self.add(peer.member, class, link);
        let reviewing = async {
            let mut retired_reviews = 0;
            while retired_reviews < RETIRED_REVIEWS_MAX {
                sleep::<E>(REVIEW_INTERVAL).await;
                let is_best = self
                    .best_link(peer.member, class)
                    .is_some_and(|best| Arc::ptr_eq(&best, &link));
                retired_reviews = if is_best { 0 } else { retired_reviews + 1 };
                if is_best
                    && !link.route.is_empty()
                    && let Ok((route, connection)) =
                        self.open_link(&peer, class, Route::new()).await
                {
                    self.spawn_dialed(peer.clone(), class, route, connection);
                }
            }
        };
        self.run(peer.member, class, &link, connection, reviewing)
            .await;
    }

    fn spawn_dialed(
        self: &Arc<Self>,
        peer: Peer,
        class: TrafficClass,
        route: Route,
        connection: Connection<E::Stream>,
    ) {
        if class == TrafficClass::Control {
            tracing::info!(node = peer.member.0, "a node is directly reachable again");
        }
        self.environment
            .spawn(Arc::clone(self).run_dialed(peer, class, route, connection));
    }

    /// Registers a link. It also ends the backoff of the other traffic class, because the member is evidently running.
    fn add(&self, member: MemberId, class: TrafficClass, link: RoutedLink) -> Arc<RoutedLink> {
        let (mut by_peer, link) = (self.by_peer.lock(), Arc::new(link));
        for (_, state) in
            by_peer.range_mut((member, TrafficClass::Control)..=(member, TrafficClass::Data))
        {
            state.failure = None;
        }
        let state = by_peer.entry((member, class)).or_default();
        state.links.insert(0, Arc::clone(&link));
        state.rank_links();
        state.finish_dial();
        link
    }

    /// Runs a registered link until it fails or `until` completes.
    async fn run(
        &self,
        member: MemberId,
        class: TrafficClass,
        link: &Arc<RoutedLink>,
        connection: Connection<E::Stream>,
        until: impl Future<Output = ()>,
    ) {
        let running = async {
            let accept = |channel, greeting: &[u8]| self.serve_channel(channel, greeting);
            link.link.run::<E>(connection.into_stream()?, accept).await
        };
        let outcome: io::Result<()> = tokio::select! {
            biased;
            outcome = running => outcome,
            () = until => Ok(()),
        };
        tracing::debug!(node = member.0, ?class, ?outcome, "a link has closed");
        if let Some(state) = self.by_peer.lock().get_mut(&(member, class)) {
            state.links.retain(|other| !Arc::ptr_eq(other, link));
            state.rank_links();
        }
        link.link.close();
    }

    fn serve_channel(&self, mut channel: Channel, greeting: &[u8]) {
        match (records::decode(greeting), self.handler.get()) {
            (Ok(Hello::FindRoute { to }), _) => {
                if let Some(route) = self.route_to(to) {
                    self.environment
                        .spawn(async move { drop(channel.send(records::encode(&route)).await) });
                }
            }
            (Ok(hello), Some(handler)) => handler(hello, channel),
            (Ok(_), None) => channel.reject(&Refusal::Starting.to_string()),
            (Err(error), _) => channel.reject(&error.to_string()),
        }
    }
}
