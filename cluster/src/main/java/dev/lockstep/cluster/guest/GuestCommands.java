package dev.lockstep.cluster.guest;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Feature;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.ShutdownRecord;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// The monitor's commands for guests. Each stores a request in the catalog, and then waits for its result. The
/// cluster carries out a stored request even if the wait ends early.
final class GuestCommands {
    static final String NAME = "The name of the libvirt domain.";
    static final String TIMEOUT = "How many seconds to wait for the result; 0 returns once the request is stored.";
    private static final int RESTART_AFTER_MAX = 86_400;

    /// Long enough for a host that is the last resort.
    private static final Duration ACCEPT_TIMEOUT = GuestRules.LAST_RESORT.multipliedBy(2);

    private record Add(
            @Argument(NAME) String name,

            @Argument(
                    value = "How many seconds its host may be offline before it is restarted elsewhere.",
                    otherwise = "30")
            long restartAfter,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout) {}

    private record Start(
            @Argument(NAME) String name,
            @Argument(value = TIMEOUT, otherwise = "0") long timeout) {}

    private record Stop(
            @Argument(NAME) String name,

            @Argument(value = "Whether to power it off without a shutdown.", otherwise = "false")
            boolean force,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout) {}

    private record Migrate(
            @Argument(NAME) String name,

            @Argument("The destination; by default the cluster chooses.") @Nullable
            String to,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout) {}

    private record Remove(
            @Argument(NAME) String name,

            @Argument(value = "Whether to proceed although an old instance may be running.", otherwise = "false")
            boolean force,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout) {}

    private final GuestHost host;
    private final GuestCatalog catalog;

    GuestCommands(GuestHost host, GuestCatalog catalog) {
        this.host = host;
        this.catalog = catalog;
    }

    List<Command<?>> commands() {
        return List.of(
                command(
                        "add",
                        "Makes a domain of this host's libvirt a guest, or updates its definition.",
                        Add.class,
                        Add::name,
                        this::add),
                command("start", "Starts a guest, and keeps it running.", Start.class, Start::name, this::start),
                command("stop", "Shuts a guest down, and keeps it off.", Stop.class, Stop::name, this::stop),
                command("migrate", "Migrates a running guest.", Migrate.class, Migrate::name, this::migrate),
                command(
                        "remove",
                        "Stops managing a guest, and leaves it as it is.",
                        Remove.class,
                        Remove::name,
                        this::remove));
    }

    private static <A extends Record> Command<A> command(
            String verb, String summary, Class<A> type, Function<A, String> name, Command.Handler<A> handler) {
        return new Command<>("guest-" + verb, summary, type, arguments -> {
            try {
                return handler.run(arguments);
            } catch (IOException e) {
                throw new QmpException("cannot %s the guest %s: %s"
                        .formatted(verb, Names.quote(name.apply(arguments)), e.getMessage()));
            }
        });
    }

    private JsonNode add(Add request) throws IOException, InterruptedException {
        if (request.restartAfter() < 1 || request.restartAfter() > RESTART_AFTER_MAX) {
            throw new IOException("--restart-after must be 1 to %d seconds".formatted(RESTART_AFTER_MAX));
        }
        String xml;
        try {
            xml = LibvirtHelper.SYSTEM.describe(request.name());
        } catch (IOException e) {
            throw new IOException(
                    "libvirt on %s: %s. Run this command on the host where the domain is defined"
                            .formatted(host.name(), e.getMessage()),
                    e);
        }
        DomainXml domain = DomainXml.parse(xml, host.socket(), (int) request.restartAfter());
        Definition definition = domain.definition();
        ClusterView view = catalog.current();
        if (catalog.find(view, definition.name()).isEmpty()
                && !LibvirtHelper.SYSTEM.state(definition).isActive()) {
            requireNoClients(definition, view);
        }
        catalog.add(definition, host.name());
        LibvirtHelper.SYSTEM.define(definition);
        ObjectNode status = awaitRequested(definition.name(), request.timeout());
        domain.warnings().forEach(status.putArray("warnings")::add);
        return status;
    }

    /// Keeps a domain that runs on another host from being fenced and destroyed.
    private void requireNoClients(Definition definition, ClusterView view) throws IOException, InterruptedException {
        for (String volume : definition.volumes()) {
            boolean unclaimed = view.catalog().volumes().containsKey(volume)
                    && view.catalog().guestOf(volume).isEmpty();
            if (unclaimed && host.volumes().clients(volume) > 0) {
                throw new IOException(("it is not running on %s, but the volume %s has clients. Disconnect them, or run"
                                + " this command on the host where the domain is running")
                        .formatted(host.name(), volume));
            }
        }
    }

    private JsonNode start(Start request) throws IOException, InterruptedException {
        catalog.change(request.name(), (guest, view) -> {
            if (ShutdownRecord.of(view.catalog()).isPresent()) {
                throw new IOException("the cluster is shutting down; run `lockstep cluster shutdown --cancel` first");
            }
            Guest requested = managed(guest).requested(Request.RUNNING);
            return Feature.GUEST_CONTROL.isOn(view, guest.host()) ? requested.resumeRequested() : requested;
        });
        return awaitRequested(request.name(), request.timeout());
    }

    private JsonNode stop(Stop request) throws IOException, InterruptedException {
        catalog.change(
                request.name(),
                (guest, _) -> managed(guest).requested(request.force() ? Request.DESTROYED : Request.STOPPED));
        return awaitRequested(request.name(), request.timeout());
    }

    private static Guest managed(Guest guest) throws IOException {
        if (guest.request() == Request.REMOVED) {
            throw new IOException("it is being removed; add it again when `lockstep guest list` no longer shows it");
        }
        return guest;
    }

    private ObjectNode awaitRequested(String name, long seconds) throws IOException, InterruptedException {
        Predicate<GuestStatus> reached = status -> status.state().equals(status.requested());
        boolean _ = catalog.store()
                .await(
                        view -> catalog.find(view, name)
                                .map(it -> reached.test(GuestStatus.of(it.guest(), view)))
                                .orElse(true),
                        Duration.ofSeconds(limited(seconds)));
        GuestStatus status = status(name);
        if (seconds > 0 && !reached.test(status)) {
            throw pending(status, seconds);
        }
        return RecordJson.tree(status);
    }

    private static long limited(long seconds) {
        return Math.clamp(seconds, 0, Integer.MAX_VALUE);
    }

    private static IOException pending(GuestStatus status, long seconds) {
        return new IOException("its state is still '%s' after %d s%s. The request remains in effect; %s"
                .formatted(
                        status.state(),
                        seconds,
                        status.notes().isEmpty() ? "" : " (" + String.join("; ", status.notes()) + ")",
                        status.state().equals("stopping")
                                ? "pass --force to power it off"
                                : "see `lockstep guest list`"));
    }

    private GuestStatus status(String name) throws IOException {
        ClusterView view = catalog.store().view();
        return catalog.roster(view).status(catalog.require(view, name).guest());
    }

    private JsonNode migrate(Migrate request) throws IOException, InterruptedException {
        String name = request.name();
        String to = Objects.requireNonNullElse(request.to(), Guest.ANY_HOST);
        String source = catalog.require(catalog.current(), name).guest().host();
        catalog.change(name, (guest, view) -> {
            String state = GuestStatus.of(guest, view).state();
            if (!(state.equals("running") || state.equals("paused"))
                    || !guest.host().equals(source)) {
                throw new IOException("its state is '%s', and only a running guest can be migrated".formatted(state));
            }
            if (to.equals(source)) {
                return guest.migrationRequested("");
            }
            GuestRules.Hosts hosts = GuestCatalog.hosts(view, source);
            GuestRoster roster = catalog.roster(view);
            List<String> allowed = hosts.up().stream()
                    .filter(it ->
                            !it.equals(source) && hosts.takesGuests(it) && (request.to() == null || to.equals(it)))
                    .toList();
            if (!allowed.isEmpty()
                    && allowed.stream()
                            .noneMatch(it -> roster.rivalsOn(guest, it).isEmpty())) {
                throw new IOException(
                        ("it is kept apart from %s, which runs on %s. Move that guest first, or change the"
                                        + " rule with `lockstep guest set --apart-from`")
                                .formatted(
                                        roster.rivalsOn(guest, allowed.getFirst())
                                                .getFirst(),
                                        allowed.getFirst()));
            }
            if (allowed.isEmpty()) {
                throw new IOException("%s online and not drained; see `lockstep cluster status`"
                        .formatted(
                                request.to() == null
                                        ? "no other host is"
                                        : "there is no host %s that is".formatted(Names.quote(to))));
            }
            return guest.migrationRequested(to);
        });
        if (request.timeout() > 0 && !to.equals(source)) {
            awaitMigration(name, source, limited(request.timeout()));
        }
        return RecordJson.tree(status(name));
    }

    private void awaitMigration(String name, String source, long seconds) throws IOException, InterruptedException {
        Predicate<Guest> unaccepted =
                guest -> guest.phase() == Phase.RUNNING && !guest.destination().isEmpty();
        long begin = System.nanoTime();
        if (seconds > ACCEPT_TIMEOUT.toSeconds() && !await(name, unaccepted.negate(), ACCEPT_TIMEOUT)) {
            catalog.change(name, (guest, _) -> unaccepted.test(guest) ? guest.migrationRequested("") : guest);
        }
        Predicate<Guest> ended = guest -> guest.destination().isEmpty() && guest.phase() != Phase.RESUMING;
        if (!await(name, ended, Duration.ofSeconds(seconds).minusNanos(System.nanoTime() - begin))) {
            throw pending(status(name), seconds);
        }
        Guest guest = catalog.require(catalog.store().view(), name).guest();
        if (guest.phase() != Phase.RUNNING) {
            throw new IOException("it has stopped or lost its host meanwhile; see `lockstep guest list`");
        }
        if (guest.host().equals(source)) {
            throw new IOException("%s. It keeps running on %s"
                    .formatted(
                            guest.error().isEmpty()
                                    ? "no host has accepted it; check libvirt and the service's log there"
                                    : guest.error(),
                            source));
        }
    }

    private JsonNode remove(Remove request) throws IOException, InterruptedException {
        String name = request.name();
        // A host that is online discards its old instance promptly.
        boolean _ = await(
                name,
                guest -> request.force()
                        || guest.deposed().stream()
                                .noneMatch(catalog.store().view().online()::containsKey),
                GuestRules.RETRY_IN_PLACE);
        catalog.change(name, (guest, view) -> {
            List<String> deposed = GuestStatus.deposed(guest, view);
            if (guest.phase() == Phase.MIGRATING || guest.phase() == Phase.RESUMING) {
                throw new IOException("it is migrating; wait until that has ended");
            }
            if (!deposed.isEmpty() && !request.force()) {
                throw new IOException(("an old instance may still run on %s, and could then write again. Wait for that"
                                + " host, or power it off and pass --force")
                        .formatted(String.join(", ", deposed)));
            }
            return guest.requested(Request.REMOVED);
        });
        if (request.timeout() > 0 && !await(name, _ -> false, Duration.ofSeconds(limited(request.timeout())))) {
            throw pending(status(name), request.timeout());
        }
        return Json.object()
                .put("name", name)
                .put("state", catalog.find(catalog.store().view(), name).isEmpty() ? "removed" : "removing");
    }

    /// Waits until a guest satisfies a condition or is gone, and returns whether that is so.
    private boolean await(String name, Predicate<Guest> condition, Duration timeout) throws InterruptedException {
        return catalog.store()
                .await(
                        view -> catalog.find(view, name)
                                .map(entry -> condition.test(entry.guest()))
                                .orElse(true),
                        timeout);
    }
}
