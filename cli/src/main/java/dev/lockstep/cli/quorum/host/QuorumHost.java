package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.cli.quorum.host.RoleRule.Evidence;
import dev.lockstep.cli.quorum.host.RoleRule.Request;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.colo.volume.PrimaryVolume;
import dev.lockstep.colo.volume.SharedServer;
import dev.lockstep.colo.volume.VolumeProtocol;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Notifier;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One host of a named quorum. It opens the quorum while the [Layout] and the [RoleRule]s allow that, and otherwise
/// exports its images and forwards its clients. Thread-safe.
final class QuorumHost implements Closeable {
    static final String HAND_OVER = "quorum-hand-over";

    private static final Logger LOG = LoggerFactory.getLogger(QuorumHost.class);
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    /// How long the server may take to close the quorum. After that, it counts as lost.
    private static final Duration HAND_OVER_TIMEOUT = Duration.ofMinutes(1);

    final HostOptions options;
    final LayoutStore store;
    final HostLinks links;
    final HostVolume volume;
    final VolumeProtocol protocol;

    private final QmpServer monitor;
    private final ChildExports exports;
    private final NbdServer server;
    private final SharedServer clients;
    private final Notifier wake = new Notifier();
    private final AtomicBoolean hasNews = new AtomicBoolean();

    /// Guards the fields below. It is held while the quorum opens or closes.
    private final ReentrantLock role = new ReentrantLock();

    private volatile @Nullable Serving serving;
    private volatile String objection = "it is starting";
    private volatile boolean isClosed;
    private List<String> knownHosts = List.of();
    private boolean isListening;
    private final NewDisk newDisk = new NewDisk();

    /// Creates a host that does not listen yet.
    ///
    /// @param monitor receives the events, and is opened to the other hosts once there are any
    QuorumHost(HostOptions options, QmpServer monitor) throws IOException {
        this.options = options;
        this.monitor = monitor;
        options.tls().check();
        store = new LayoutStore(options.layoutFile(), this::layoutChanged);
        if (!store.get().keyId().equals(options.keyTag().id())) {
            throw new IOException("cannot serve %s: the quorum %s"
                    .formatted(
                            options.name(),
                            options.keyTag()
                                    .describeOther(new KeyTag(store.get().keyId()))));
        }
        links = new HostLinks(options, store, event -> monitor.event(event.name(), event.data()));
        exports = new ChildExports(options.host(), store::get, this::diskExport);
        server = NbdServer.start(exports, options.tls().serverOptions(options.listen()));
        protocol = new VolumeProtocol(options.keyTag().appendTo(options.name()), this::primary, Optional::empty);
        clients = SharedServer.forOneVolume(options.export(), options.tls());
        volume = new HostVolume(
                options.name(), VolumeIdentity.NONE, options.host(), clients, options.tls(), Long.MAX_VALUE);
        Optional.ofNullable(options.diskKey()).ifPresent(volume::encrypt);
    }

    /// Opens the quorum if that is possible now, accepts clients, and keeps following the layout.
    void start() throws IOException, InterruptedException {
        volume.forward();
        followHosts();
        // The volume refuses clients until it has a route. A second process fails here, before it changes anything.
        volume.clients().listen();
        step();
        if (!isServer() && !links.isSilent(store.get().server())) {
            boolean _ = volume.awaitServing(INTERVAL.multipliedBy(3));
        }
        Thread.ofVirtual().name("quorum-host").start(this::run);
    }

    private void run() {
        try {
            while (!isClosed) {
                step();
                boolean _ = wake.await(() -> hasNews.getAndSet(false), INTERVAL);
            }
        } catch (InterruptedException _) {
            // Nothing interrupts this thread.
        }
    }

    private void layoutChanged() {
        exports.fence();
        stepSoon();
    }

    private void stepSoon() {
        hasNews.set(true);
        wake.signal();
    }

    private @Nullable PrimaryVolume primary() {
        Serving now = serving;
        return now == null ? null : now.primary();
    }

    private @Nullable Export diskExport(String name) {
        PrimaryVolume primary = primary();
        return primary == null ? null : primary.export(name);
    }

    boolean isServer() {
        return store.get().server().equals(options.host());
    }

    /// Returns the open quorum, or fails with the reason why this host does not serve it.
    Serving serving() throws IOException {
        Serving now = serving;
        if (now == null) {
            throw new IOException("the quorum %s is not being served: %s".formatted(options.name(), objection));
        }
        return now;
    }

    /// Brings the role in line with the newest layout. A failure is reported, and the next step tries again.
    private void step() throws InterruptedException {
        // A deposed server must not wait for hosts that are down.
        Set<String> responding = isDeposed() ? Set.of(options.host()) : links.exchange();
        role.lock();
        try {
            if (isClosed) {
                return;
            }
            followHosts();
            if (isDeposed()) {
                LOG.warn("{}: {} has taken over", options.name(), store.get().server());
                stepSoon();
                release();
            } else if (serving == null) {
                Evidence evidence = new Evidence(store.get(), options.host(), responding, Request.START);
                if (RoleRule.of(evidence) != RoleRule.OTHER_SERVER) {
                    open(evidence.layout(), require(evidence), null);
                }
            }
            record();
        } catch (IOException | RuntimeException e) {
            String cause = e instanceof IOException io ? FileErrors.describe(io) : e.toString();
            if (!cause.equals(objection)) {
                LOG.warn("{}: {}", options.name(), cause);
            }
            objection = cause;
        } finally {
            role.unlock();
        }
    }

    private boolean isDeposed() {
        Serving now = serving;
        return now != null && now.isDeposed();
    }

    /// Opens the ports once the quorum has another host, and looks for the server on all of them.
    private void followHosts() throws IOException {
        Layout layout = store.get();
        if (layout.hosts().equals(knownHosts)) {
            return;
        }
        if (!isListening && !layout.hosts().equals(List.of(options.host()))) {
            if (server.addresses().isEmpty()) {
                Address _ = server.listen(options.listen());
            }
            Address address = options.listen().boundTo(options.listen().port() + 1);
            Address _ = monitor.listen(address, options.tls().server(address));
            isListening = true;
        }
        knownHosts = layout.hosts();
        List<Member> members = knownHosts.stream()
                .map(it -> new Member(
                        it,
                        options.listenOf(it).toString(),
                        options.monitorOf(it).toString()))
                .toList();
        volume.forwarder().follow((layout.term() << Integer.SIZE) + layout.revision(), members);
    }

    private RoleRule require(Evidence evidence) throws IOException {
        RoleRule rule = RoleRule.of(evidence);
        if (!rule.opens) {
            throw new IOException(rule.objection(evidence, options.name()));
        }
        return rule;
    }

    /// Opens the quorum in the term of a layout, and serves it once the other hosts know that it is in use.
    private void open(Layout layout, RoleRule rule, @Nullable Child preferred)
            throws IOException, InterruptedException {
        exports.awaitClosed(options.ioTimeout());
        if (layout.term() == 0 && preferred == null) {
            newDisk.awaitCopies(layout, options);
        } else if (preferred == null && rule != RoleRule.NO_RIVAL && rule != RoleRule.HANDOVER) {
            NewDisk.requireUsed(layout.members().children().stream()
                    .filter(it -> !links.isSilent(it.host()))
                    .map(options::sourceOf)
                    .toList());
        }
        OpenQuorum quorum = new OpenQuorum(options, layout.members(), preferred);
        Serving next;
        try {
            WriteLoss loss = rule == RoleRule.FORCED || preferred != null ? WriteLoss.ANY : WriteLoss.NONE;
            Layout opened = store.changeInTerm(
                    layout,
                    it -> (it.term() == 0 ? it.servedBy(it.server()) : it)
                            .with(it.service().opened(it.term(), loss)));
            next = new Serving(quorum, opened, store, links, volume);
            links.publish();
        } catch (IOException | InterruptedException e) {
            try (quorum) {
                throw e;
            }
        }
        quorum.monitor.onEvent((name, data) -> {
            monitor.event(name, data);
            stepSoon();
        });
        serving = next;
        record();
        protocol.stateChanged();
        LOG.info("{}: this host serves the quorum (rule {})", options.name(), rule);
    }

    /// Lets the layout and the clients follow the children and the size of the open quorum.
    private void record() throws IOException, InterruptedException {
        Serving now = serving;
        if (now != null && !now.isDeposed()) {
            now.route(options.name(), server);
            Layout before = store.get();
            if (!before.equals(store.changeInTerm(now.opened, it -> it.with(now.quorum.members(it.members()))))) {
                links.publish();
            }
        }
        volume.disconnectOutdated();
    }

    /// Returns once the hosts have stored the present children, so that a finished command survives a takeover.
    void recordNow() throws IOException, InterruptedException {
        if (serving != null && role.tryLock(options.ioTimeout().toNanos(), TimeUnit.NANOSECONDS)) {
            try {
                record();
            } finally {
                role.unlock();
            }
        }
    }

    /// Closes the quorum, if it is open. Requests wait for the next server.
    private void release() throws IOException, InterruptedException {
        Serving ended = serving;
        if (ended == null) {
            return;
        }
        serving = null;
        objection = "its server is stopping or handing over";
        Layout.Members members;
        try (OpenQuorum quorum = ended.quorum) {
            ended.unroute();
            volume.forward();
            // A child that misses this flush is lagging.
            quorum.disk.flush();
            members = quorum.members(store.get().members());
        }
        if (!ended.isDeposed()) {
            Layout _ = store.changeInTerm(
                    ended.opened, it -> it.with(members).with(it.service().closed()));
            links.publish();
        }
    }

    /// Closes the quorum, and begins the term of another host.
    Layout handOver(String successor) throws IOException, InterruptedException {
        role.lock();
        try {
            Layout layout = store.get();
            if (!isServer()) {
                throw new IOException("%s has taken the quorum over meanwhile".formatted(layout.server()));
            }
            try {
                release();
            } catch (IOException e) {
                // The layout stays in use, so the clients verify their unflushed writes.
                LOG.warn("{}: cannot close the quorum cleanly: {}", options.name(), e.getMessage());
            }
            LOG.info("{}: handed over to {}", options.name(), successor);
            return store.changeInTerm(layout, it -> it.servedBy(successor));
        } finally {
            role.unlock();
        }
    }

    /// Makes this host the server. If it cannot open the quorum, the former server keeps that role.
    ///
    /// @param preferred the child whose data is kept although others may have newer writes, or null
    /// @return the rule that has decided; empty if this host was serving already
    Optional<RoleRule> takeOver(boolean isForced, @Nullable Child preferred) throws IOException, InterruptedException {
        role.lock();
        try {
            Set<String> responding = links.exchange();
            if (isDeposed()) {
                release();
            }
            if (serving != null && preferred == null) {
                return Optional.empty();
            }
            Layout before = store.get();
            if (preferred != null && !before.members().children().contains(preferred)) {
                throw new IOException("cannot prefer %s: the children are %s"
                        .formatted(preferred, before.members().children()));
            }
            Evidence asked =
                    new Evidence(before, options.host(), responding, isForced ? Request.FORCE : Request.TAKEOVER);
            if (isServer()) {
                RoleRule rule = require(asked);
                release();
                open(before, rule, preferred);
                return Optional.of(rule);
            }
            return Optional.of(succeed(asked, preferred));
        } finally {
            role.unlock();
        }
    }

    private RoleRule succeed(Evidence asked, @Nullable Child preferred) throws IOException, InterruptedException {
        Layout before = asked.layout();
        if (before.term() == 0) {
            throw new IOException("it has never been opened. Start it on all of its hosts first");
        }
        RoleRule rule = require(new Evidence(before, options.host(), asked.responding(), Request.HANDED_OVER));
        // This host's own state file is from before the other server's changes.
        HostStates.usual()
                .forget(before.members().all().stream().map(options::sourceOf).toList());
        if (!asked.responding().contains(before.server()) || !requestHandOver(before.server())) {
            Set<String> others = new HashSet<>(asked.responding());
            others.remove(before.server());
            rule = require(new Evidence(store.get(), options.host(), others, asked.request()));
            Layout _ = store.changeInTerm(before, it -> it.servedBy(options.host()));
        }
        Layout ours = store.get();
        try {
            if (!ours.server().equals(options.host())) {
                throw new IOException("%s has taken the quorum over meanwhile".formatted(ours.server()));
            }
            links.publish();
            open(ours, rule, preferred);
            return rule;
        } catch (IOException e) {
            if (serving == null && isServer()) {
                Layout _ = store.changeInTerm(ours, it -> it.servedBy(before.server()));
                links.publish();
            }
            throw e;
        }
    }

    private boolean requestHandOver(String host) throws InterruptedException {
        try (QmpClient client = links.connectUntilSilent(host)) {
            var reply = client.execute(HAND_OVER, Json.object().put("host", options.host()), HAND_OVER_TIMEOUT);
            store.merge(Layout.parse(reply.path("layout").asString()));
            return true;
        } catch (IOException e) {
            LOG.warn("{}: {} has not handed over: {}", options.name(), host, e.getMessage());
            return false;
        }
    }

    /// Lets the host of a new child export it, and returns whether that host responds.
    boolean expect(Child child) throws IOException, InterruptedException {
        role.lock();
        try {
            Serving now = serving();
            if (!child.isOn(options.host()) && !child.host().isEmpty()) {
                NewDisk.requireRaw(now.opened.members().format());
            }
            Layout _ = store.changeInTerm(now.opened, it -> it.with(now.quorum.membersWith(it.members(), child)));
            followHosts();
        } finally {
            role.unlock();
        }
        return links.exchange().contains(child.host()) || child.host().isEmpty();
    }

    @Override
    public void close() throws IOException {
        isClosed = true;
        volume.flushForwardedBefore(() -> {
            clients.hangUp();
            role.lock();
            try (links;
                    Closeable _ = server::closeNow;
                    Closeable _ = () -> volume.close(() -> {})) {
                release();
            } catch (InterruptedException e) {
                throw new IOException("interrupted while closing the quorum", e);
            } finally {
                role.unlock();
            }
        });
    }
}
