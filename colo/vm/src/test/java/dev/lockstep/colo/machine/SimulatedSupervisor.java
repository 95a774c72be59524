package dev.lockstep.colo.machine;

import dev.lockstep.colo.vm.Policy.Decision;
import dev.lockstep.colo.vm.Situation;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.colo.vm.Situation.Protection;
import dev.lockstep.colo.vm.Situation.StreamState;
import java.util.ArrayList;
import java.util.Collections;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The supervisor and the QEMU of one simulated host. The real [Policy] makes its decisions.
///
/// A guest's memory holds what it has written to each block, and the number of its last output. The rules
/// are that an active guest's disk matches its memory, that only the newest guest's output leaves its
/// host, and that no output is taken back.
final class SimulatedSupervisor implements HostedGuest {
    /// What the guest's clients have seen, and which decisions were made.
    static final class Outside {
        /// The memory of the guest when it produced the last output that has left its host.
        Memory seen = Memory.EMPTY;

        /// Counts boots and takeovers.
        int newestGuest;

        final Set<Decision> decisions = EnumSet.noneOf(Decision.class);
    }

    /// A guest's memory.
    record Memory(List<Integer> blocks, int output) {
        static final Memory EMPTY = new Memory(Collections.nCopies(Host.BLOCKS, 0), 0);

        int block(int index) {
            return blocks.get(index);
        }

        Memory with(int block, int value) {
            List<Integer> changed = new ArrayList<>(blocks);
            changed.set(block, value);
            return new Memory(changed, output);
        }
    }

    /// The position of a migration stream in QEMU's protocol.
    private enum Phase {
        /// Both guests run.
        RUNNING,
        /// Both guests are stopped, and the memory is on its way.
        SENDING,
        /// The relay holds the last byte.
        HELD,
        /// The standby guest has loaded the checkpoint, and the primary has not learnt that yet.
        LOADED
    }

    /// A migration stream. Each end notices separately that it has ended.
    private static final class Stream {
        final Nonce session;
        Phase phase = Phase.RUNNING;
        StreamState state = StreamState.OPEN;
        boolean established;
        boolean relayOpen;
        boolean parking;
        boolean committed;

        /// Whether the primary has ordered the checkpoint of the disks, which precedes the memory's last byte.
        boolean ordered;

        long checkpointNanos;

        @Nullable
        Memory inTransit;

        Stream(Nonce session) {
            this.session = session;
        }
    }

    private static final long GUEST_TIMEOUT_NANOS = 5_000_000_000L;

    private final PairWorld world;
    private final PairHost host;
    private final SupervisorMutation mutation;
    private final Outside outside;
    private final Map<Long, Consumer<Boolean>> pending = new HashMap<>();
    private GuestState guest = GuestState.NONE;
    private Memory memory = Memory.EMPTY;
    private int guestNumber;
    private boolean poweredOn = true;
    private boolean protectionWanted = true;
    private boolean stopping;
    private boolean exited;
    private boolean holding;
    private @Nullable Memory heldOutput;
    private @Nullable Stream outgoing;
    private @Nullable Stream incoming;

    SimulatedSupervisor(PairWorld world, PairHost host, SupervisorMutation mutation, Outside outside) {
        this.mutation = mutation;
        this.outside = outside;
        this.world = world;
        this.host = host;
    }

    private SimulatedSupervisor peer() {
        return (SimulatedSupervisor) world.supervisor(world.peer(host));
    }

    @Override
    public boolean isGuestRunning() {
        return guest == GuestState.ACTIVE && (outgoing == null || outgoing.phase == Phase.RUNNING);
    }

    @Override
    public boolean isProtected() {
        return outgoing != null && outgoing.established && outgoing.state == StreamState.OPEN;
    }

    @Override
    public void move(PairWorkload workload) {
        if (!host.isUp()) {
            return;
        }
        int roll = world.random.nextInt(1000);
        if (roll < 750) {
            progress();
        } else if (roll < 900) {
            emit();
        } else if (roll < 965) {
            standbyWrites(workload);
        } else if (roll < 975) {
            poweredOn = !host.is(Role.PRIMARY) || world.chance(85);
            protectionWanted = world.chance(85);
        } else if (roll < 982) {
            breakStream();
        } else if (roll < 988) {
            guest = switch (guest) {
                case NONE, EXITED, BROKEN -> guest;
                case STANDBY, DETACHED -> GuestState.BROKEN;
                case ACTIVE, SUSPENDED, FROZEN -> world.chance(60) ? GuestState.EXITED : GuestState.FROZEN;
            };
            breakStream();
        } else if (roll < 997 && outgoing != null && isProtected()) {
            outgoing.parking = true;
        } else if (roll >= 998) {
            stopping = true;
        }
    }

    @Override
    public void progress() {
        if (!host.isUp() || exited) {
            return;
        }
        poweredOn |= world.faultFree || !host.is(Role.PRIMARY);
        protectionWanted |= world.faultFree;
        switch (world.random.nextInt(4)) {
            case 0 -> send();
            case 1 -> relay();
            default -> decide();
        }
        // Nothing restarts a QEMU that hangs without a standby guest, except an operator.
        if (world.faultFree && guest == GuestState.FROZEN && world.chance(10)) {
            guest = GuestState.EXITED;
        }
    }

    @Override
    public void acknowledged(PairHost.Write write) {
        memory = memory.with(write.block, write.value);
    }

    @Override
    public void answered(Action.Answer answer) {
        Consumer<Boolean> outcome = pending.remove(answer.request());
        if (outcome != null) {
            outcome.accept(answer.refusal().isEmpty());
        }
    }

    @Override
    public void crash() {
        kill();
        pending.clear();
        outgoing = null;
        stopping = false;
        exited = false;
    }

    private void order(Order order, Consumer<Boolean> outcome) {
        if (host.isUp()) {
            long request = world.id();
            pending.put(request, outcome);
            world.runtime.step(host, new Event.OperatorCommand(request, order));
        }
    }

    private void emit() {
        if (isGuestRunning()) {
            memory = new Memory(memory.blocks(), world.value());
            heldOutput = memory;
            if (!holding) {
                releaseOutput();
            }
        }
    }

    private void releaseOutput() {
        if (heldOutput != null && mutation.mayRead(host.up(), world.nanos())) {
            Invariants.require(guestNumber == outside.newestGuest, "only one guest acts as the primary");
            outside.seen = heldOutput;
        }
        heldOutput = null;
    }

    private void standbyWrites(PairWorkload workload) {
        boolean runs = (guest == GuestState.STANDBY || guest == GuestState.DETACHED)
                && incoming != null
                && incoming.phase == Phase.RUNNING;
        if (runs && host.is(Role.SECONDARY) && host.guestOpen && host.up().hasCheckpoint()) {
            int block = world.random.nextInt(Host.BLOCKS);
            int value = world.value();
            memory = memory.with(block, value);
            workload.writeAhead(host, block, value);
        }
    }

    private void breakStream() {
        closeOutgoing();
        if (incoming != null) {
            incoming.relayOpen = false;
        }
    }

    private void closeOutgoing() {
        if (outgoing != null && (outgoing.state == StreamState.OPEN || outgoing.state == StreamState.PARKED)) {
            outgoing.state = StreamState.INTERRUPTED;
        }
    }

    /// Advances the primary's end of the stream.
    private void send() {
        Stream stream = outgoing;
        if (stream == null) {
            return;
        }
        if (stream.state == StreamState.INTERRUPTED && guest == GuestState.ACTIVE) {
            stream.state = StreamState.ENDED;
        } else if (stream.state != StreamState.OPEN || guest != GuestState.ACTIVE) {
            return;
        } else if (stream.phase == Phase.LOADED && (stream.relayOpen || world.chance(50))) {
            stream.established = true;
            releaseOutput();
            if (stream.parking) {
                stream.state = StreamState.PARKED;
            } else {
                stream.phase = Phase.RUNNING;
            }
        } else if (!stream.relayOpen || !world.link.up || isStalled(stream)) {
            closeOutgoing();
        } else if (stream.phase == Phase.RUNNING && host.writes.isEmpty()) {
            stream.phase = Phase.SENDING;
            stream.inTransit = memory;
            stream.committed = false;
            stream.checkpointNanos = world.nanos();
            stream.ordered = false;
        } else if (stream.phase == Phase.SENDING && !stream.ordered) {
            stream.ordered = true;
            holding = true;
            order(Order.Supervise.CHECKPOINT_WITH_MEMORY, _ -> {});
            if (!mutation.waitsForMemory()) {
                peer().order(Order.Supervise.COMMIT_MEMORY, done -> stream.committed = done);
            }
        }
    }

    private boolean isStalled(Stream stream) {
        return stream.phase != Phase.RUNNING && world.nanos() - stream.checkpointNanos > GUEST_TIMEOUT_NANOS;
    }

    /// Advances the secondary's end of the stream. Data that was sent may arrive after the sender has ended.
    private void relay() {
        Stream stream = incoming;
        if (stream == null || guest != GuestState.STANDBY || stream.phase == Phase.HELD) {
            return;
        }
        boolean senderOpen = stream.state == StreamState.OPEN || stream.state == StreamState.PARKED;
        if (!stream.relayOpen || (!senderOpen && world.chance(50))) {
            stream.relayOpen = false;
            guest = GuestState.DETACHED;
        } else if (stream.phase == Phase.SENDING && !mutation.waitsForMemory()) {
            load(stream, stream.committed);
        } else if (stream.phase == Phase.SENDING && stream.ordered) {
            stream.phase = Phase.HELD;
            order(Order.Supervise.COMMIT_MEMORY, committed -> {
                stream.relayOpen &= committed;
                load(stream, committed);
            });
        }
    }

    private void load(Stream stream, boolean committed) {
        if (incoming == stream) {
            stream.phase = committed ? Phase.LOADED : Phase.SENDING;
            memory = committed ? Objects.requireNonNull(stream.inTransit) : memory;
        }
    }

    private void decide() {
        Optional<Protection> protection =
                Optional.ofNullable(outgoing).map(it -> new Protection(it.session, it.state, it.established));
        Decision decision = mutation.decide(new Situation(
                host.up(), world.nanos(), guest, protection, poweredOn, protectionWanted, stopping, true));
        if (decision != Decision.WAIT) {
            world.trace(() -> host.name + "'s supervisor: " + decision + ", guest " + guest + ", " + protection);
        }
        outside.decisions.add(decision);
        switch (decision) {
            case WAIT -> checkDisk();
            case BOOT -> boot();
            case ACTIVATE -> activate();
            case END_GUEST, POWER_DOWN -> endGuest();
            case HAND_OVER -> {
                endGuest();
                order(Order.Supervise.HAND_OVER, _ -> {});
            }
            case SUSPEND -> guest = GuestState.SUSPENDED;
            case RESUME -> guest = GuestState.ACTIVE;
            case PROTECT -> protect();
            case CHECKPOINT -> {
                if (outgoing == null) {
                    order(new Order.Checkpoint(), _ -> {});
                }
            }
            case SWITCH_OVER -> Objects.requireNonNull(outgoing).parking = true;
            case CLOSE_STREAM -> closeOutgoing();
            case DISCARD_STANDBY -> discardStandby(Objects.requireNonNull(outgoing));
            case END_PROTECTION -> {
                closeOutgoing();
                outgoing = null;
                holding = false;
                releaseOutput();
            }
            case EXIT -> {
                exited = true;
                order(new Order.Quit(0), _ -> exited = false);
            }
        }
    }

    /// The requests of a QEMU that has ended are complete before the next one starts.
    private void boot() {
        if (!host.writes.stream().allMatch(write -> write.copy)) {
            return;
        }
        List<Integer> disk =
                IntStream.range(0, Host.BLOCKS).mapToObj(host::view).toList();
        for (int block = 0; block < Host.BLOCKS; block++) {
            Invariants.require(
                    disk.get(block) >= outside.seen.block(block) || world.forced,
                    "a booted guest has every write that its clients know of");
        }
        memory = new Memory(disk, 0);
        outside.seen = new Memory(outside.seen.blocks(), 0);
        becomeActive();
    }

    private void activate() {
        if (guest == GuestState.BROKEN) {
            endGuest();
            return;
        }
        Invariants.require(memory.output() >= outside.seen.output() || world.forced, "a takeover takes back no output");
        breakStream();
        incoming = null;
        becomeActive();
        checkDisk();
    }

    private void becomeActive() {
        guest = GuestState.ACTIVE;
        guestNumber = ++outside.newestGuest;
        holding = false;
    }

    private void checkDisk() {
        for (int block = 0; block < Host.BLOCKS && guest == GuestState.ACTIVE && host.is(Role.PRIMARY); block++) {
            Invariants.require(
                    host.isBusy(block) || host.view(block) == memory.block(block), "a guest's disk matches its memory");
        }
    }

    private void kill() {
        breakStream();
        guest = GuestState.NONE;
        incoming = null;
        heldOutput = null;
    }

    private void endGuest() {
        kill();
        if (host.is(Role.SECONDARY)) {
            outgoing = null;
        }
        if (host.up().standby() != Standby.NONE) {
            order(Order.Supervise.GUEST_ENDED, _ -> {});
        }
    }

    private void protect() {
        Stream stream = new Stream(host.up().session().orElseThrow());
        outgoing = stream;
        SimulatedSupervisor secondary = peer();
        if (world.link.up && !secondary.stopping) {
            secondary.order(Order.Supervise.START_STANDBY, started -> {
                if (started) {
                    stream.relayOpen = true;
                    secondary.incoming = stream;
                    secondary.guest = GuestState.STANDBY;
                    // The first copy belongs to no checkpoint.
                    secondary.memory = Memory.EMPTY;
                }
            });
        }
    }

    /// The real secondary replies only when its guest has ended too, which is later and therefore no less safe.
    private void discardStandby(Stream stream) {
        if (world.link.up) {
            peer().order(Order.Supervise.DISCARD_STANDBY, discarded -> {
                if (discarded && world.chance(80)) {
                    stream.state = StreamState.DISCARDED;
                }
            });
        }
    }
}
