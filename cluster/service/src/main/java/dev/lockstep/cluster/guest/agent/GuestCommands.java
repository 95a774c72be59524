package dev.lockstep.cluster.guest.agent;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestCalls.Add;
import dev.lockstep.cluster.guest.GuestCalls.Added;
import dev.lockstep.cluster.guest.GuestCalls.Change;
import dev.lockstep.cluster.guest.GuestCalls.Create;
import dev.lockstep.cluster.guest.GuestCalls.Describe;
import dev.lockstep.cluster.guest.GuestCalls.ImportCheck;
import dev.lockstep.cluster.guest.GuestCalls.Importable;
import dev.lockstep.cluster.guest.GuestCalls.Migrate;
import dev.lockstep.cluster.guest.GuestCalls.Removal;
import dev.lockstep.cluster.guest.GuestCalls.Remove;
import dev.lockstep.cluster.guest.GuestCalls.Start;
import dev.lockstep.cluster.guest.GuestCalls.Stop;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestDefinitions;
import dev.lockstep.cluster.guest.GuestRoster;
import dev.lockstep.cluster.guest.GuestRules;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.guest.Obstacles;
import dev.lockstep.cluster.guest.PolicyChange;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.BiPredicate;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/// The monitor's commands for guests. Each stores a request in the catalog, and then waits for its result. The
/// cluster carries out a stored request even if the wait ends early.
record GuestCommands(GuestHost host, GuestCatalog catalog, GuestState state, GuestFollower follower) {
    private static final int RESTART_AFTER_MAX = 86_400;

    /// Long enough for a host that is the last resort.
    private static final Duration ACCEPT_TIMEOUT = GuestRules.LAST_RESORT.multipliedBy(2);

    private static final Duration APPLY_TIMEOUT = Duration.ofSeconds(10);

    List<Command<?>> commands() {
        return List.of(
                serve(GuestCalls.ADD, "add", this::add),
                serve(GuestCalls.IMPORT_CHECK, "import", this::checkImport),
                serve(GuestCalls.CREATE, "create", this::create),
                serve(GuestCalls.DESCRIBE, "describe", this::describe),
                serve(GuestCalls.START, "start", this::start),
                serve(GuestCalls.STOP, "stop", this::stop),
                serve(GuestCalls.MIGRATE, "migrate", this::migrate),
                serve(GuestCalls.REMOVE, "remove", this::remove),
                serve(GuestCalls.SET, "change", this::set));
    }

    /// Returns a command whose errors name the operation and the guest.
    private static <A extends Record & GuestCalls.Named, R> Command<A> serve(
            Call<A, R> call, String verb, Call.Handler<A, R> handler) {
        return call.serve(arguments -> {
            try {
                return handler.run(arguments);
            } catch (IOException e) {
                throw new QmpException(
                        "cannot %s the guest %s: %s".formatted(verb, Names.quote(arguments.name()), e.getMessage()));
            }
        });
    }

    private Added add(Add request) throws IOException, InterruptedException {
        Long seconds = request.restartAfter();
        List<String> warnings = admission()
                .add(
                        request.name(),
                        request.xml(),
                        request.start(),
                        seconds == null ? null : checkRestartAfter(seconds));
        // An imported domain has its requested state before its volumes reject the other hosts.
        if (request.xml() != null
                && request.timeout() > 0
                && !await(request.name(), Guest::isFenced, Duration.ofSeconds(limited(request.timeout())))) {
            throw new IOException("one of its volumes has no primary, and is not fenced yet. The request remains in"
                    + " effect; see `lockstep cluster status`");
        }
        follower.awaitGate(request.name());
        // The TPM may have changed before it was gated.
        state.trySaveFirmware(request.name());
        state.switchNvram(request.name());
        return new Added(
                awaitRequested(request.name(), request.timeout(), request.xml() != null && !request.start()), warnings);
    }

    private GuestAdmission admission() {
        return new GuestAdmission(host, catalog, state);
    }

    private Importable checkImport(ImportCheck request) throws IOException, InterruptedException {
        if (request.restartAfter() != null) {
            int _ = checkRestartAfter(request.restartAfter());
        }
        return new Importable(
                admission().checkImport(request.name()), host.socket().toString());
    }

    private static int checkRestartAfter(long seconds) throws IOException {
        if (seconds < 1 || seconds > RESTART_AFTER_MAX) {
            throw new IOException("--restart-after must be 1 to %d seconds".formatted(RESTART_AFTER_MAX));
        }
        return (int) seconds;
    }

    private GuestDefinitions definitions() throws IOException {
        return new GuestDefinitions(catalog, host.name(), host.socket());
    }

    private GuestStatus create(Create request) throws IOException, InterruptedException {
        if (!state.parse(request.xml()).name().equals(request.name())) {
            throw new IOException("its XML has another name");
        }
        if (request.replace()) {
            definitions().replace(request.name(), request.xml());
        } else {
            definitions().add(request.xml(), request.start(), checkRestartAfter(request.restartAfter()));
        }
        return awaitRequested(request.name(), request.timeout());
    }

    private GuestDefinitions.Stored describe(Describe request) throws IOException, InterruptedException {
        ClusterView view = catalog.current();
        Guest _ = catalog.require(view, request.name());
        return definitions().read(view, request.name()).orElseThrow();
    }

    /// A guest that is powering itself off withdraws the first request.
    private GuestStatus start(Start request) throws IOException, InterruptedException {
        GuestStatus first = requestStart(request);
        GuestStatus status = first.isStopped() ? requestStart(request) : first;
        if (status.isStopped()) {
            throw new IOException("it has stopped again; see `lockstep cluster events --guest %s`"
                    .formatted(ShellWords.quoted(request.name())));
        }
        return status;
    }

    private GuestStatus requestStart(Start request) throws IOException, InterruptedException {
        // The start may go to another host, and a script may just have run `virsh`.
        if (state.own(catalog.current(), request.name())
                .filter(it -> it.phase() == Phase.OFF)
                .isPresent()) {
            try {
                state.syncDefinition(request.name());
            } catch (IOException _) {
                // The status has the cause, and another host may be able to start the guest.
            }
        }
        if (request.discardLocal()) {
            definitions().discardLocalState(request.name());
        }
        catalog.change(request.name(), (guest, view) -> {
            if (ShutdownRecord.of(view.catalog()).isPresent()) {
                throw new IOException("the cluster is shutting down; run `lockstep cluster shutdown --cancel` first");
            }
            if (view.catalog().get(Catalog.GUEST_REVERTS + guest.name()).isPresent()) {
                throw new IOException("it is being reverted to a snapshot; see `lockstep cluster status`");
            }
            host.requireStartable(view, guest.definition());
            return GuestCatalog.managed(guest).requested(Request.RUNNING).resumeRequested();
        });
        return awaitRequested(request.name(), request.timeout());
    }

    private GuestStatus stop(Stop request) throws IOException, InterruptedException {
        catalog.change(
                request.name(),
                (guest, _) ->
                        GuestCatalog.managed(guest).requested(request.force() ? Request.DESTROYED : Request.STOPPED));
        return awaitRequested(request.name(), request.timeout());
    }

    private GuestStatus set(Change request) throws IOException, InterruptedException {
        ClusterView after = catalog.store().update(view -> PolicyChange.edit(catalog.roster(view), request));
        return status(after, request.name());
    }

    private GuestStatus awaitRequested(String name, long seconds) throws IOException, InterruptedException {
        return awaitRequested(name, seconds, false);
    }

    /// @param mayStayPaused whether a pause also ends the wait, because the command does not resume the guest
    private GuestStatus awaitRequested(String name, long seconds, boolean mayStayPaused)
            throws IOException, InterruptedException {
        BiPredicate<State, State> reached =
                (actual, requested) -> actual == requested || (mayStayPaused && actual == State.PAUSED);
        boolean _ = await(
                name,
                guest -> reached.test(GuestStatus.state(guest, catalog.store().view()), GuestStatus.requested(guest)),
                Duration.ofSeconds(limited(seconds)));
        GuestStatus status = status(name);
        if (seconds > 0 && !reached.test(status.state(), status.requested())) {
            throw pending(status, seconds);
        }
        return status;
    }

    private static long limited(long seconds) {
        return Math.clamp(seconds, 0, Integer.MAX_VALUE);
    }

    private static IOException pending(GuestStatus status, long seconds) {
        return new IOException("its state is still '%s' after %d s%s. The request remains in effect; %s"
                .formatted(
                        status.state(),
                        seconds,
                        status.notes().isEmpty()
                                ? ""
                                : status.notes().stream().map(Note::text).collect(Collectors.joining("; ", " (", ")")),
                        status.state() == State.STOPPING
                                ? "pass --force to power it off"
                                : "see `lockstep guest list`"));
    }

    private GuestStatus status(String name) throws IOException {
        return status(catalog.store().view(), name);
    }

    private GuestStatus status(ClusterView view, String name) throws IOException {
        return catalog.roster(view).status(catalog.require(view, name));
    }

    private GuestStatus migrate(Migrate request) throws IOException, InterruptedException {
        String name = request.name();
        String to = Objects.requireNonNullElse(request.to(), Guest.ANY_HOST);
        String source = catalog.require(catalog.current(), name).host();
        catalog.change(name, (guest, view) -> {
            State state = GuestStatus.state(guest, view);
            if ((state != State.RUNNING && state != State.PAUSED)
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
            if (allowed.isEmpty()) {
                throw new IOException("%s online, connected to etcd and not drained; see `lockstep cluster status`"
                        .formatted(
                                request.to() == null
                                        ? "no other host is"
                                        : "there is no host %s that is".formatted(Names.quote(to))));
            }
            if (allowed.stream().noneMatch(it -> roster.rivalsOn(guest, it).isEmpty())) {
                String rival = roster.rivalsOn(guest, allowed.getFirst()).getFirst();
                throw new IOException(
                        ("it is kept apart from %s, which runs on %s. Move that guest first, or change the"
                                        + " rule with `lockstep guest set --apart-from`")
                                .formatted(rival, allowed.getFirst()));
            }
            String obstacle = Obstacles.of(view, guest).against(request.to(), hosts.up());
            if (!obstacle.isEmpty()) {
                throw new IOException(obstacle);
            }
            return guest.migrationRequested(to);
        });
        if (request.timeout() > 0 && !to.equals(source)) {
            awaitMigration(name, source, limited(request.timeout()));
        }
        return status(name);
    }

    private void awaitMigration(String name, String source, long seconds) throws IOException, InterruptedException {
        Predicate<Guest> unaccepted =
                guest -> guest.phase() == Phase.RUNNING && !guest.destination().isEmpty();
        long begin = Time.nanos();
        if (seconds > ACCEPT_TIMEOUT.toSeconds() && !await(name, unaccepted.negate(), ACCEPT_TIMEOUT)) {
            catalog.change(name, (guest, _) -> unaccepted.test(guest) ? guest.migrationRequested("") : guest);
        }
        Predicate<Guest> ended =
                guest -> !guest.hasInstance() || (guest.destination().isEmpty() && guest.phase() != Phase.RESUMING);
        if (!await(name, ended, Duration.ofSeconds(seconds).minus(Time.since(begin)))) {
            throw pending(status(name), seconds);
        }
        boolean restarting = !catalog.require(catalog.store().view(), name).hasInstance();
        // Changes through the destination's libvirt count only once it has received the stored definition.
        boolean _ = await(name, this::isApplied, APPLY_TIMEOUT);
        Guest guest = catalog.require(catalog.store().view(), name);
        if (restarting || guest.phase() != Phase.RUNNING) {
            throw new IOException("it has stopped or lost its host meanwhile; see `lockstep guest list`");
        }
        if (guest.host().equals(source)) {
            throw new IOException("%s. It has not left %s; see `lockstep guest list`"
                    .formatted(
                            guest.error().isEmpty()
                                    ? "no host has accepted it; check libvirt and the service's log there"
                                    : guest.error(),
                            source));
        }
    }

    private boolean isApplied(Guest guest) {
        return LocalState.of(catalog.store().view(), guest.name()).isAppliedOn(guest.host());
    }

    private Removal remove(Remove request) throws IOException, InterruptedException {
        String name = request.name();
        // A host that is online discards its old instance promptly.
        boolean _ = await(
                name,
                guest -> request.force()
                        || guest.deposed().stream().noneMatch(catalog.store().view()::isOnline),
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
        return new Removal(name, catalog.find(catalog.store().view(), name).isEmpty() ? State.REMOVED : State.REMOVING);
    }

    /// Waits until a guest satisfies a condition or is gone, and returns whether that is so.
    private boolean await(String name, Predicate<Guest> condition, Duration timeout) throws InterruptedException {
        return catalog.store()
                .await(view -> catalog.guest(view, name).map(condition::test).orElse(true), timeout);
    }
}
