package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// The commands that claim and release volumes. Each can be repeated, and runs on any host.
public record ClaimCommands(LocalHost host, Obstacles obstacles) {
    private static final Duration FENCE_TIMEOUT = Duration.ofSeconds(60);
    private static final Duration RELEASE_TIMEOUT = Duration.ofSeconds(10);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(100);

    /// The operations of other packages that exclude a claim.
    public interface Obstacles {
        /// Returns why a volume must not be claimed. It does not block.
        Optional<String> find(ClusterView view, VolumeRecord volume);
    }

    public List<Command<?>> commands() {
        return List.of(
                ClaimCalls.CLAIM.serve(it -> {
                    host.attempt("claim the volume", it.name(), () -> claim(it));
                    return require(host.view(), it.name(), Objects.requireNonNullElse(it.to(), host.name()));
                }),
                ClaimCalls.RELEASE.perform(it -> host.attempt("release the volume", it.name(), () -> release(it))),
                ClaimCalls.GROW.serve(it -> grow(it.name())));
    }

    /// Returns the claim that a host has on a volume, once the other hosts are fenced.
    static VolumeClaim require(ClusterView view, String volume, String holder) throws IOException {
        return VolumeClaim.of(view.catalog(), volume)
                .filter(it -> holder.equals(it.holder()) && it.fenced())
                .orElseThrow(() -> new IOException(
                        "%s does not hold the volume %s; claim it again".formatted(holder, Names.quote(volume))));
    }

    private void claim(ClaimCalls.Claim request) throws IOException, InterruptedException {
        String name = request.name();
        String to = Objects.requireNonNullElse(request.to(), host.name());
        ClusterView before = host.store().refresh();
        boolean _ = await(name, it -> !it.former().containsKey(to), RELEASE_TIMEOUT);
        if (!decide(host.view(), request, to).changes().isEmpty()) {
            requireNoClients(before, before.volume(name));
        }
        ClusterView _ = host.store().update(view -> decide(view, request, to));
        if (!await(name, VolumeClaim::fenced, FENCE_TIMEOUT)) {
            throw new IOException(
                    "no primary has fenced the other hosts yet; see `lockstep volume status %s`, and repeat the command"
                            .formatted(name));
        }
        // After a change of the owner, the host is its own predecessor.
        if (!await(name, it -> !it.former().containsKey(to), RELEASE_TIMEOUT)) {
            throw stillFormer(to);
        }
    }

    private static IOException stillFormer(String holder) {
        return new IOException(
                "%s has not yet disabled its earlier device; check that its service is running, and try again"
                        .formatted(holder));
    }

    private CatalogEdit decide(ClusterView view, ClaimCalls.Claim request, String to) throws IOException {
        VolumeRecord volume = view.volume(request.name());
        HostRecord _ = view.host(to);
        VolumeClaim last = VolumeClaim.of(view.catalog(), volume.name()).orElseGet(() -> VolumeClaim.none(volume));
        // A caller that names the host may act for either party.
        ClaimOwner owner = request.owner() == null && request.to() == null ? ClaimOwner.OPERATOR : request.owner();
        if (to.equals(last.holder()) && (owner == null || last.admits(owner))) {
            return new CatalogEdit();
        }
        if (last.holder() != null && !request.force()) {
            throw new IOException(
                    last.owner() == ClaimOwner.OPERATOR
                            ? "it is held by %s; run `lockstep volume unmount %s` there, or pass --force if that host is lost"
                                    .formatted(last.holder(), volume.name())
                            : last.owner().describeRelease(volume.name(), last.holder())
                                    + ", or pass --force to take it from its workload");
        }
        if (last.former().containsKey(to)) {
            throw stillFormer(to);
        }
        if (volume.origin() != null) {
            throw new IOException("it is still being created; try again when that is complete");
        }
        if (volume.isReadOnly()) {
            throw new IOException("it is read-only; pass the URI from `lockstep volume status` instead of its name");
        }
        Optional<String> obstacle = view.catalog()
                .guestOf(volume.name())
                .map(it -> "the guest %s uses it; mount a snapshot of it, or run `lockstep guest remove` first"
                        .formatted(Names.quote(it)))
                .or(() -> obstacles.find(view, volume));
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get());
        }
        VolumeClaim next = last.passTo(to);
        return (owner == null ? next : next.withOwner(owner)).toEdit();
    }

    /// Rejects a volume with clients that the fence would break, apart from those of its holders.
    private void requireNoClients(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        Set<String> holders = VolumeClaim.of(view.catalog(), volume.name())
                .map(it -> it.passTo(null).former().keySet())
                .orElse(Set.of());
        Deadline deadline = Deadline.after(VolumeStatus.DISCONNECT_TIMEOUT);
        while (true) {
            List<String> users = HostCalls.reports(host, view, volume, it -> !holders.contains(it)).entrySet().stream()
                    .filter(it -> it.getValue().clients(volume) > 0)
                    .map(Map.Entry::getKey)
                    .toList();
            if (users.isEmpty()) {
                return;
            }
            if (!deadline.pause(POLL_INTERVAL)) {
                throw new IOException(
                        "it has clients on %s; disconnect them first".formatted(String.join(", ", users)));
            }
        }
    }

    private void release(ClaimCalls.Release request) throws IOException, InterruptedException {
        String name = request.name();
        ClusterView before = host.store().refresh();
        if (request.from() == null) {
            VolumeRecord _ = before.volume(name);
        }
        VolumeClaim claim = VolumeClaim.of(before.catalog(), name).orElse(null);
        String holder = claim == null ? null : claim.holder();
        if (claim == null
                || holder == null
                || (request.from() != null && !request.from().equals(holder))) {
            return;
        }
        ClaimOwner caller = Objects.requireNonNullElse(request.owner(), ClaimOwner.OPERATOR);
        boolean onlyOwn = request.owner() != null || (request.from() != null && !request.force());
        if (onlyOwn && claim.isForeignTo(caller)) {
            return;
        }
        if (!onlyOwn && !request.force() && !claim.admits(caller)) {
            throw new IOException(claim.describe());
        }
        ClaimCalls.Device[] devices = host.peers()
                .gather(before.catalog().presentHosts(holder::equals), ClaimCalls.DEVICES, Call.NOTHING)
                .get(holder);
        if (!request.force()
                && (devices == null
                        || Stream.of(devices).anyMatch(it -> it.claim().equals(claim.id())))) {
            throw new IOException(claim.describe());
        }
        // A presumed owner is reason enough to keep an orchestrator from ending a device that works.
        if (onlyOwn
                && claim.owner() != caller
                && devices != null
                && Stream.of(devices).anyMatch(it -> it.claim().equals(claim.id()) && it.failure() == null)) {
            throw new IOException(claim.describe());
        }
        ClusterView _ = host.store()
                .update(view -> VolumeClaim.of(view.catalog(), name)
                        .filter(it -> it.id().equals(claim.id()))
                        .map(it -> it.passTo(null).toEdit())
                        .orElseGet(CatalogEdit::new));
        // The hosts complete a release by themselves. The wait lets the operator's next command use the volume.
        boolean _ = await(
                name, it -> it.fenced() && (devices == null || !it.former().containsKey(holder)), RELEASE_TIMEOUT);
    }

    /// Waits until a volume's record is absent or meets a condition, and returns whether that is so.
    private boolean await(String volume, Predicate<VolumeClaim> condition, Duration timeout)
            throws InterruptedException {
        return host.store()
                .await(view -> VolumeClaim.of(view.catalog(), volume).stream().allMatch(condition), timeout);
    }

    private ClaimCalls.Applied grow(String name) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        VolumeClaim claim =
                VolumeClaim.of(view.catalog(), view.volume(name).name()).orElse(null);
        if (claim == null || claim.holder() == null) {
            return new ClaimCalls.Applied(false);
        }
        try {
            return host.peers().call(claim.holder(), ClaimCalls.GROW_DEVICE, new ClaimCalls.Held(claim.id()));
        } catch (IOException e) {
            throw new IOException(
                    "the volume %s has grown, but its mount on %s has not: %s. Correct that, and repeat the command"
                            .formatted(name, claim.holder(), e.getMessage()),
                    e);
        }
    }
}
