package dev.lockstep.colo;

import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.protocol.LinkJson;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The QMP commands with which an operator or a VM manager controls a node of a pair.
///
/// The `xen-*` and `x-colo-*` commands have QEMU's names and drive its block replication. The `colo-*`
/// commands are Lockstep's own.
///
/// @param side supplies the node at each command, so that the monitor can listen before the node exists
public record PairCommands(Supplier<Side> side) {
    private record SetReplication(
            @Argument("False stops replication. True only checks that it is running.")
            boolean enable,

            @Argument("Whether this node is expected to be the primary.")
            boolean primary,

            @Argument("With `enable` false, promotes a secondary, in `colo` mode from its last checkpoint.") @Nullable
            Boolean failover) {}

    private record Failover(
            @Argument("`checkpoint` keeps the last checkpoint and the writes of this node's guest since then."
                    + " `latest` keeps every write that the primary acknowledged. The default is `latest`, unless a second"
                    + " guest has run on this node or only its checkpoint is consistent.")
            @Nullable
            FailoverTo to,

            @Argument(value = "Promote the node even if data may be lost.", otherwise = "false")
            boolean force) {}

    private record Resync(
            @Argument(
                    "The NBD URI of the secondary's replication export. The default is the node's last or configured peer.")
            @Nullable
            String secondary,

            @Argument("The address of the secondary's monitor. Required with `secondary`, and only then.") @Nullable
            String secondaryMonitor,

            @Argument(value = "Overwrite a secondary that was promoted or has newer data.", otherwise = "false")
            boolean force) {}

    private record ResyncRate(
            @Argument("The limit in bytes per second; 0 for none.")
            long rate) {}

    private record Verify(
            @Argument("Where to start, in bytes: 0, or `endBytes` of the previous call.")
            long offset,

            @Argument(
                    value =
                            "Rewrite the ranges that differ: from a copy that matches its checksum or has a majority, or in a pair from the primary.",
                    otherwise = "false")
            boolean repair,

            @Argument(
                    "With `repair`: the member whose data is kept where neither checksums nor a majority decide. In a pair: `primary` or `secondary`.")
            @Nullable
            String prefer) {}

    private record Grow(
            @Argument("The new size in bytes.") long size,

            @Argument("The name of the disk, if the pair has several.") @Nullable
            String disk) {}

    private record Switchover(
            @Argument(
                    "The name, host or monitor address of the node that becomes the primary. The default is any that is in sync.")
            @Nullable
            String to) {}

    private record AddMember(
            @Argument("The member's name.") String name,

            @Argument("Its `--listen` address, as the other members reach it.")
            String listen,

            @Argument("Its `--monitor` address, likewise.") String monitor) {}

    private record RemoveMember(
            @Argument("The member's name, host or monitor address.")
            String member,

            @Argument(value = "Remove it even if too few members remain in sync.", otherwise = "false")
            boolean force) {}

    private record MinReplicas(
            @Argument("The number of members; 0 for the default.")
            long count) {}

    public List<Command<?>> commands() {
        return List.of(
                Command.query(
                        "query-status",
                        "Reports `io-error` if the node or its disk has failed, otherwise `running`.",
                        _ -> runState()),
                Command.query(
                        "query-xen-replication-status",
                        "Returns the replication error, if there is one.",
                        _ -> replicationStatus()),
                Command.action(
                        "xen-set-replication",
                        "Stops replication: the primary continues without a replica, or the secondary is promoted.",
                        SetReplication.class,
                        this::setReplication),
                Command.action(
                        "xen-colo-do-checkpoint",
                        "Takes a checkpoint.",
                        Command.Nothing.class,
                        _ -> side.get().checkpoint()),
                Command.action(
                        "x-colo-lost-heartbeat",
                        "Declares the peer lost. A secondary fails over, in `colo` mode to its last checkpoint; a primary continues without a replica.",
                        Command.Nothing.class,
                        _ -> stop(side.get().status().role() == Role.PRIMARY, true)),
                Command.query(
                        "colo-continue",
                        "Releases the writes that a primary holds for its lost peer, and returns whether it has `released` any.",
                        _ -> Json.object().put("released", releaseWrites())),
                Command.query(
                        "colo-status",
                        "Returns the node's status, as `lockstep colo status --json` prints it.",
                        _ -> side.get().status().toJson()),
                Command.query(
                        "colo-last-pause",
                        "Returns how long the last checkpoint suspended the guest's I/O, in microseconds.",
                        _ -> Json.of(side.get().lastPause())),
                Command.query(
                        "colo-checkpoint-now",
                        "Takes a checkpoint and returns its `epoch`.",
                        _ -> Json.object().put("epoch", side.get().checkpoint())),
                new Command<>(
                        "colo-failover",
                        "Promotes a secondary and returns how many bytes of the primary's writes were dropped. The reply has `to` only if the command had none.",
                        Failover.class,
                        this::failover),
                Command.action(
                        "colo-resync",
                        "Connects a degraded primary to a secondary and starts a resync.",
                        Resync.class,
                        this::resync),
                Command.action(
                        "colo-set-resync-rate",
                        "Replaces the node's `--resync-rate` until it stops, also for a resync in progress.",
                        ResyncRate.class,
                        given -> side.get().setResyncRate(given.rate())),
                Command.query(
                        "colo-query-resync-rate",
                        "Returns the node's limit for a resync as `rate`, in bytes per second; 0 for none.",
                        _ -> Json.object().put("rate", side.get().resyncRate())),
                new Command<>(
                        "colo-verify",
                        "Compares the disks of all nodes for about one second and returns the ranges that differ.",
                        Verify.class,
                        given -> Json.of(verify(given))),
                Command.action(
                        "colo-switchover",
                        "Moves the primary role to another node without data loss.",
                        Switchover.class,
                        this::switchover),
                Command.action(
                        "colo-member-add",
                        "Adds a member to the volume of this primary, which may be a running pair. Its disk is filled if it is blank or a copy.",
                        AddMember.class,
                        this::addMember),
                Command.action(
                        "colo-member-remove",
                        "Removes a member from the volume of this primary.",
                        RemoveMember.class,
                        this::removeMember),
                Command.action(
                        "colo-set-min-replicas",
                        "Sets how many members must be in sync for writes to proceed.",
                        MinReplicas.class,
                        this::setMinReplicas),
                new Command<>(
                        "colo-grow",
                        "Grows a disk on all nodes and returns its `size`. `zeroed` is true, because the added range reads as zeroes.",
                        Grow.class,
                        this::grow));
    }

    private JsonNode grow(Grow given) throws IOException, InterruptedException {
        String disk = Objects.requireNonNullElse(given.disk(), "");
        return Json.object().put("size", side.get().grow(disk, given.size())).put("zeroed", true);
    }

    private JsonNode failover(Failover given) throws IOException, InterruptedException {
        FailoverTo to = given.to() == null ? side.get().defaultFailoverTarget() : given.to();
        ObjectNode outcome = Json.of(side.get().failover(to, given.force()));
        return given.to() == null ? outcome.put("to", LinkJson.label(to)) : outcome;
    }

    private void switchover(Switchover given) throws IOException, InterruptedException {
        String to = given.to();
        if (to == null) {
            primary().switchover();
            return;
        }
        Status status = side.get().status();
        if (!status.members().isEmpty()) {
            primary().switchover(memberName(to));
            return;
        }
        Status.Peer peer = status.peer();
        if (peer == null || !isAt(peer.address(), to)) {
            throw new QmpException("cannot switch over to %s: %s"
                    .formatted(
                            to,
                            peer == null
                                    ? "this node has no peer"
                                    : "the peer of this node is %s; name that, or no node".formatted(peer.address())));
        }
        side.get().switchover();
    }

    private void addMember(AddMember given) throws IOException, InterruptedException {
        Member member;
        try {
            member = new Member(
                    given.name(),
                    Address.parse(given.listen()).toString(),
                    Address.parse(given.monitor()).toString());
        } catch (IllegalArgumentException e) {
            throw new QmpException("cannot add the member: " + e.getMessage());
        }
        primary().addMember(member);
    }

    private void removeMember(RemoveMember given) throws IOException, InterruptedException {
        boolean isPair = side.get().status().members().isEmpty();
        primary().removeMember(isPair ? given.member() : memberName(given.member()), given.force());
    }

    private Side.Verified verify(Verify given) throws IOException {
        String preferred = given.prefer();
        if (preferred == null) {
            return side.get().verify(given.offset(), given.repair());
        }
        if (!given.repair()) {
            throw new QmpException("cannot verify the disks: 'prefer' needs 'repair'");
        }
        return side.get().repair(given.offset(), preferred);
    }

    private void setMinReplicas(MinReplicas given) throws IOException, InterruptedException {
        if (given.count() < 0 || given.count() > Membership.MEMBERS_MAX) {
            throw new QmpException(
                    "the minimum number of replicas must be between 1 and the number of members, or 0 for the default");
        }
        primary().setMinReplicas((int) given.count());
    }

    /// Returns the node, unless it is a secondary that can name its primary.
    private Side primary() throws QmpException {
        Status status = side.get().status();
        for (Status.Replica member : status.members()) {
            if (status.role() == Role.SECONDARY && member.role().equals("primary")) {
                throw new QmpException("this node is a secondary; run the command on the primary, %s at %s"
                        .formatted(member.name(), member.address()));
            }
        }
        return side.get();
    }

    /// Returns the name of the member that has a name, or else is the only one at a host or an address.
    private String memberName(String given) throws QmpException {
        List<Status.Replica> members = side.get().status().members();
        List<String> names = members.stream().map(Status.Replica::name).toList();
        List<String> found = names.contains(given)
                ? List.of(given)
                : members.stream()
                        .filter(member ->
                                isAt(member.address(), given) || member.listen().equals(given))
                        .map(Status.Replica::name)
                        .toList();
        if (found.size() != 1) {
            throw new QmpException("'%s' is %s; give one of the names %s"
                    .formatted(
                            given,
                            found.isEmpty() ? "not a member" : "the host of several members",
                            String.join(", ", names)));
        }
        return found.getFirst();
    }

    private static boolean isAt(String address, String hostOrAddress) {
        String host = address.replaceFirst(":[0-9]+$", "");
        return List.of(address, host, host.replaceAll("[\\[\\]]", "")).contains(hostOrAddress);
    }

    private void resync(Resync given) throws IOException, InterruptedException {
        if (given.secondary() != null && given.secondaryMonitor() != null) {
            side.get().resync(NbdUri.parse(given.secondary()), Address.parse(given.secondaryMonitor()), given.force());
        } else if (given.secondary() == null && given.secondaryMonitor() == null) {
            side.get().resync(given.force());
        } else {
            throw new QmpException("Parameters 'secondary' and 'secondary-monitor' must be given together");
        }
    }

    /// Returns the target of QEMU's commands. In `colo` mode their VM manager has the guest's memory at the checkpoint,
    /// even if that guest has not connected yet.
    private FailoverTo managersTarget() {
        Status status = side.get().status();
        boolean colo = status.health().mode() == Mode.COLO;
        return colo && status.generation() != null
                ? FailoverTo.CHECKPOINT
                : side.get().defaultFailoverTarget();
    }

    private JsonNode runState() {
        Status status = side.get().status();
        boolean running = status.state() != State.FAILED && status.health().disk() != DiskState.FAILED;
        return Json.object()
                .put("running", running)
                .put("singlestep", false)
                .put("status", running ? "running" : "io-error");
    }

    private JsonNode replicationStatus() {
        String error = side.get().status().error();
        ObjectNode json = Json.object().put("error", error != null);
        return error == null ? json : json.put("desc", error);
    }

    private void setReplication(SetReplication given) throws IOException, InterruptedException {
        Status status = side.get().status();
        boolean primary = status.role() == Role.PRIMARY;
        if (given.primary() != primary) {
            throw new QmpException("this node is the " + status.roleLabel());
        }
        if (!given.enable()) {
            stop(primary, Boolean.TRUE.equals(given.failover()));
            return;
        }
        if (given.failover() != null) {
            throw new QmpException("Parameter 'failover' cannot be given where 'enable' is true");
        }
        Status.Peer peer = status.peer();
        if (primary && (peer == null || !peer.connected())) {
            throw new QmpException("there is no peer; use colo-resync to connect a secondary");
        }
    }

    /// Lets a primary that holds its writes continue alone, and returns whether it has held them.
    private boolean releaseWrites() throws IOException, InterruptedException {
        Status status = side.get().status();
        // A secondary rejects the order. A running pair would lose its peer by it.
        if (status.holdsWrites() || status.role() == Role.SECONDARY) {
            side.get().goAlone();
        }
        return status.holdsWrites();
    }

    private void stop(boolean primary, boolean failover) throws IOException, InterruptedException {
        if (primary) {
            side.get().goAlone();
        } else if (failover) {
            side.get().failover(managersTarget(), false);
        } else {
            throw new QmpException(
                    "a secondary replicates until its primary leaves or it is promoted; pass 'failover': true, or quit it");
        }
    }
}
