package dev.lockstep.cluster.mount;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.claim.ClaimCalls;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.claim.MountServerLink;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import dev.lockstep.unix.MountTable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Maps and mounts the disks of one host. Operations on different sources do not wait for each other. Thread-safe.
///
/// Root uses one socket for [MountCalls]. The host's service has another, which cannot mount anything.
public final class MountServer implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.mount");

    /// Allows for the programs that use a mount, which systemd may be stopping at the same time.
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(100);

    private static final Duration RETRY_INTERVAL = Duration.ofSeconds(1);

    /// Reads the host's configuration, which changes when it joins a cluster.
    private final Task.Work<MountHost> configuration;

    private volatile MountHost host;

    /// The directory of the state files and the FUSE files, which only root can enter.
    private final Path devices;

    private final KernelExports exports = new KernelExports();
    private final QmpServer forRoot = new QmpServer(BuildVersion.qmpVersion(), Time::now);
    private final QmpServer forService = new QmpServer(BuildVersion.qmpVersion(), Time::now);

    /// By source.
    private final Map<String, Mapping> mappings = new ConcurrentHashMap<>();

    /// By the claim's ID.
    private final Map<String, Process> freezes = new ConcurrentHashMap<>();

    /// The sources and directories on which an operation is running.
    private final Set<String> busy = ConcurrentHashMap.newKeySet();

    private final Notifier operationEnded = new Notifier();
    private volatile boolean stopping;

    private MountServer(Task.Work<MountHost> configuration, MountHost host, Path devices) {
        this.configuration = configuration;
        this.host = host;
        this.devices = devices;
    }

    /// Starts the server, and returns when it listens. It waits neither for the host's service nor for a device.
    public static MountServer start(Task.Work<MountHost> configuration) throws IOException, InterruptedException {
        if (Libc.call("geteuid") != 0) {
            throw new IOException("the mount server needs root; run the command as root");
        }
        MountHost host = configuration.run();
        Path directory = Files.createDirectories(host.directory()).toRealPath();
        if ((int) Files.getAttribute(host.directory(), "unix:uid", LinkOption.NOFOLLOW_LINKS) != 0) {
            throw new IOException("%s does not belong to root; remove it".formatted(host.directory()));
        }
        Files.setPosixFilePermissions(directory, PosixFilePermissions.fromString("rwxr-xr-x"));
        // No other user may connect to a socket, even briefly.
        int _ = Libc.call("umask", 0077);
        MountServer server = new MountServer(
                configuration, host, Files.createDirectories(directory.resolve(MountServerLink.DEVICES)));
        List<Mapping> remains = Mapping.load(server.devices);
        for (Mapping mapping : remains) {
            mapping.reopen(host, () -> server.growLater(mapping));
            server.mappings.put(mapping.state().source(), mapping);
            server.busy.add(mapping.state().source());
        }
        // This fails if the devices belong to a server that is still running.
        server.listen(directory);
        int _ = Libc.call("umask", 0022);
        for (Mapping mapping : remains) {
            Task<Boolean> _ = Task.onDisk(() -> server.recover(mapping));
        }
        return server;
    }

    /// Runs the first operation on a mapping of an earlier process, whose source is already marked as busy.
    private boolean recover(Mapping mapping) throws InterruptedException {
        try {
            mapping.takeBack(exports);
            for (MountTable.Entry mount : mapping.mounts()) {
                FileSystem.thawAbandoned(mount);
            }
        } catch (IOException e) {
            LOG.warn("cannot thaw {}: {}", mapping.state().source(), e.getMessage());
        } finally {
            endOperation(mapping.state().source());
        }
        return true;
    }

    /// The service's socket comes first, because the service takes its absence as proof that no device works.
    private void listen(Path directory) throws IOException {
        Stream.of(
                        ClaimCalls.DEVICES.serve(_ -> listDevices()),
                        ClaimCalls.REVOKE.perform(
                                it -> find(it).ifPresent(mapping -> mapping.fail(ClaimedDisk.REVOKED))),
                        ClaimCalls.GROW_DEVICE.serve(it -> apply(it, Mapping::grow)),
                        ClaimCalls.FREEZE.serve(it -> apply(it, this::freeze)),
                        ClaimCalls.THAW.perform(this::thaw))
                .forEach(it -> it.register(forService));
        Path socket = directory.resolve(MountServerLink.SOCKET);
        Address _ = forService.listen(new Address.Unix(socket));
        Files.setOwner(socket, host.serviceUser());
        MountCalls.ATTACH
                .serve(it -> attempt(
                        it.directory() == null ? "map" : "mount",
                        it.source(),
                        () -> exclusively(it.source(), () -> attach(it))))
                .register(forRoot);
        MountCalls.FIND.serve(it -> describe(it.target())).register(forRoot);
        MountCalls.LIST.serve(_ -> describeAll()).register(forRoot);
        MountCalls.DETACH
                .serve(it -> attempt(it.unmount() ? "unmount" : "unmap", it.target(), () -> detach(it, false)))
                .register(forRoot);
        Address _ = forRoot.listen(new Address.Unix(directory.resolve(MountCalls.SOCKET)));
    }

    /// Runs a command to its end, even if its caller disconnects, and names it in the message of a failure. It gets a
    /// platform thread, because its system calls may wait for requests that virtual threads serve.
    private static <T> T attempt(String verb, String object, Task.Work<T> work)
            throws IOException, InterruptedException {
        try {
            return Task.onDisk(work).await();
        } catch (IOException | IllegalArgumentException e) {
            throw new IOException("cannot %s %s: %s".formatted(verb, Names.quote(object), e.getMessage()), e);
        }
    }

    private <T> T exclusively(String subject, Task.Work<T> work) throws IOException, InterruptedException {
        boolean _ = operationEnded.await(() -> busy.add(subject), Time.UNLIMITED);
        try {
            return work.run();
        } finally {
            endOperation(subject);
        }
    }

    private void endOperation(String subject) {
        busy.remove(subject);
        operationEnded.signal();
    }

    private MountCalls.Attachment attach(MountCalls.Attach request) throws IOException, InterruptedException {
        if (stopping) {
            throw new IOException("the mount server is stopping; try again");
        }
        host = configuration.run();
        boolean writable = isWritable(request);
        MountRequest mount = MountRequest.of(request, writable, host).orElse(null);
        return mount == null
                ? attach(request, writable, null)
                : exclusively("on " + mount.directory(), () -> attach(request, writable, mount));
    }

    private boolean isWritable(MountCalls.Attach request) throws IOException {
        if (!request.writable() || request.fenced()) {
            return request.fenced() || MountCalls.isVolume(request.source());
        }
        if (request.force()) {
            throw new IOException(
                    "this server has no fence, so --force does not apply; stop its other clients instead");
        }
        Mapping present = mappings.get(request.source());
        return present == null
                ? !ExportDisk.describe(NbdUri.parse(request.source())).has(NbdProtocol.FLAG_READ_ONLY)
                : present.state().isWritable();
    }

    private MountCalls.Attachment attach(MountCalls.Attach request, boolean writable, @Nullable MountRequest mount)
            throws IOException, InterruptedException {
        Mapping present = mappings.get(request.source());
        Mapping existing = present == null || mustReplace(present, request) ? null : present;
        // This rejects an occupied directory before the volume is taken from another host.
        boolean _ = mount != null && mount.isDone(existing);
        VolumeClaim claim = existing == null && MountCalls.isVolume(request.source()) ? claim(request) : null;
        if (present != null && existing == null) {
            boolean _ = new Unmounter(present, host).unmount(present.mounts());
            present.deleteState();
        }
        Mapping mapping = existing != null
                ? existing
                : Mapping.create(devices, request, claim == null ? "" : claim.id(), writable && claim == null);
        mappings.put(request.source(), mapping);
        try {
            if (existing == null) {
                if (claim != null) {
                    mapping.openVolume(host);
                } else if (writable) {
                    openExport(mapping, request);
                } else {
                    mapping.openReadOnly(host, mount != null);
                }
                mapping.createDevice(exports);
            }
            mapping.requireWorking();
            if (mount != null) {
                mount.apply(mapping);
            }
            return mapping.describe();
        } catch (IOException | RuntimeException e) {
            if (existing == null) {
                undo(mapping);
            }
            throw e;
        }
    }

    private void openExport(Mapping mapping, MountCalls.Attach request) throws IOException, InterruptedException {
        mapping.openExport(request, () -> growLater(mapping));
        for (Mapping other : mappings.values()) {
            if (mapping.sharesExport(other)) {
                throw new IOException("it is already mapped as %s; use that name"
                        .formatted(ShellWords.quoted(other.state().source())));
            }
        }
        host.stopBefore(NbdUri.parse(request.source()).address());
    }

    /// Lets a device and its file system follow their export, in the background.
    private void growLater(Mapping mapping) {
        String source = mapping.state().source();
        Task<Boolean> _ = Task.onDisk(() -> exclusively(source, () -> {
            try {
                if (mappings.containsValue(mapping)) {
                    LOG.info("{}: the device has grown{}", source, mapping.grow() ? ", with its file system" : "");
                }
            } catch (IOException e) {
                LOG.warn("cannot grow the device or the file system of {}: {}", source, e.getMessage());
            }
            return true;
        }));
    }

    /// Returns whether a request needs a new device, and prepares the present one for its removal if so.
    private boolean mustReplace(Mapping present, MountCalls.Attach request) throws IOException, InterruptedException {
        if (present.failure() == null || !present.mounts().isEmpty()) {
            if (request.claimed() == (present.owner() == ClaimOwner.ORCHESTRATOR)) {
                return false;
            }
            if (!request.force()) {
                throw new IOException(present.owner().describeRelease(request.source(), host.name())
                        + (request.claimed() ? "" : ", or pass --force"));
            }
        }
        Unmounter unmounter = new Unmounter(present, host);
        Optional<String> exposure = unmounter.findExposure();
        if (exposure.isPresent()) {
            throw new IOException(exposure.get());
        }
        present.requireUnused();
        var _ = unmounter.trySync();
        return true;
    }

    private VolumeClaim claim(MountCalls.Attach request) throws IOException, InterruptedException {
        if (request.claimed() && request.force()) {
            throw new IOException("`force` does not apply to a volume that the caller claims");
        }
        return request.claimed()
                ? host.call(ClaimCalls.BEGIN, new VolumeCalls.Named(request.source()))
                : host.call(ClaimCalls.CLAIM, new ClaimCalls.Claim(request.source(), null, request.force()));
    }

    private void undo(Mapping mapping) throws InterruptedException {
        try {
            if (new Unmounter(mapping, host).unmount(mapping.mounts())) {
                forget(mapping);
                release(mapping, false);
            }
        } catch (IOException e) {
            LOG.warn("cannot unmap {}: {}", mapping.state().source(), e.getMessage());
        }
    }

    private void forget(Mapping mapping) throws IOException {
        mapping.deleteState();
        mappings.remove(mapping.state().source());
    }

    /// Ends the operator's claim, or with `force` also that of an orchestrator.
    private void release(Mapping mapping, boolean force) throws IOException, InterruptedException {
        String source = mapping.state().source();
        try {
            if (mapping.state().releases() || (force && MountCalls.isVolume(source))) {
                Nothing _ = host.call(ClaimCalls.RELEASE, new ClaimCalls.Release(source, host.name(), force));
            }
        } catch (IOException e) {
            throw new IOException(
                    "its device is removed or disabled, but this host may still hold it (%s); run `lockstep volume unmap %s%s` when the cluster is available"
                            .formatted(e.getMessage(), source, mapping.state().releases() ? "" : " --force"),
                    e);
        }
    }

    /// Returns the mapping that a source, a device or a directory belongs to.
    private Optional<Mapping> resolve(String target) throws IOException {
        if (!target.startsWith("/")) {
            return Optional.ofNullable(mappings.get(target));
        }
        Optional<Mapping> unmounted = Optional.empty();
        for (Mapping mapping : mappings.values()) {
            MountCalls.Attachment attachment = mapping.describe();
            if (attachment.device().equals(target) || attachment.directories().contains(target)) {
                return Optional.of(mapping);
            }
            if (mapping.state().directories().contains(target)
                    && (unmounted.isEmpty() || attachment.directories().isEmpty())) {
                unmounted = Optional.of(mapping);
            }
        }
        return unmounted;
    }

    private MountCalls.Attachment[] describe(String target) throws IOException {
        Optional<Mapping> mapping = resolve(target);
        return mapping.isEmpty()
                ? new MountCalls.Attachment[0]
                : new MountCalls.Attachment[] {mapping.get().describe()};
    }

    private MountCalls.Attachment[] describeAll() throws IOException {
        List<MountCalls.Attachment> all = new ArrayList<>();
        for (Mapping mapping : mappings.values()) {
            all.add(mapping.describe());
        }
        return all.toArray(MountCalls.Attachment[]::new);
    }

    /// @param forStop whether the server is stopping, so that the owner still expects the mounts
    private MountCalls.Attachment[] detach(MountCalls.Detach request, boolean forStop)
            throws IOException, InterruptedException {
        Mapping mapping = resolve(request.target()).orElse(null);
        if (mapping == null) {
            return new MountCalls.Attachment[0];
        }
        MountCalls.Attachment before = mapping.describe();
        if (!request.unmount() && !before.directories().isEmpty()) {
            throw new IOException("it is mounted on %s; run %s instead"
                    .formatted(
                            before.directories().getFirst(),
                            mapping.command("unmount", request.force() ? " --force" : "")));
        }
        Unmounter unmounter = new Unmounter(mapping, host);
        if (request.force()) {
            unmounter.disable();
        }
        boolean everywhere = List.of(before.source(), before.device()).contains(request.target());
        boolean endsClaim = mapping.state().releases()
                && (everywhere || before.directories().equals(List.of(request.target())));
        if (endsClaim && !forStop && !request.force() && before.failure() == null) {
            host.requireCatalog(before.source());
        }
        boolean orchestrated = mapping.owner() == ClaimOwner.ORCHESTRATOR;
        return exclusively(before.source(), () -> {
            if (!mapping.equals(mappings.get(before.source()))) {
                return new MountCalls.Attachment[0];
            }
            MountCalls.Attachment last = mapping.describe();
            Optional<String> remains = request.force() ? unmounter.unmountDisabled() : Optional.empty();
            boolean removed = request.force()
                    ? remains.isEmpty()
                    : unmounter.unmount(mapping.mounts().stream()
                            .filter(it -> request.unmount()
                                    && (everywhere || it.path().equals(request.target())))
                            .toList());
            if (orchestrated && forStop) {
                // The state file stays, so that the next mount server reports the loss.
                return new MountCalls.Attachment[0];
            }
            if (removed) {
                forget(mapping);
            }
            if (!forStop && !(orchestrated && request.force())) {
                mapping.releaseDirectories();
            }
            if (removed || request.force()) {
                release(mapping, request.force());
            }
            return new MountCalls.Attachment[] {
                last.afterDetach(mapping.describe().directories(), remains.orElse(null))
            };
        });
    }

    private ClaimCalls.Device[] listDevices() throws IOException {
        List<ClaimCalls.Device> list = new ArrayList<>();
        for (Mapping mapping : mappings.values()) {
            if (!mapping.state().claim().isEmpty()) {
                list.add(new ClaimCalls.Device(mapping.state().claim(), mapping.failure()));
            }
        }
        return list.toArray(ClaimCalls.Device[]::new);
    }

    private Optional<Mapping> find(ClaimCalls.Held held) {
        return mappings.values().stream()
                .filter(it -> !held.claim().isEmpty() && it.state().claim().equals(held.claim()))
                .findFirst();
    }

    private ClaimCalls.Applied apply(ClaimCalls.Held held, Task.Operation<Mapping, Boolean> operation)
            throws IOException, InterruptedException {
        Optional<Mapping> mapping = find(held);
        return new ClaimCalls.Applied(mapping.isPresent()
                && Task.onDisk(() -> exclusively(
                                mapping.get().state().source(),
                                () -> find(held).equals(mapping) && operation.apply(mapping.get())))
                        .await());
    }

    private boolean freeze(Mapping mapping) throws IOException, InterruptedException {
        Optional<Process> freeze = mapping.fileSystem().freeze();
        freeze.ifPresent(it -> freezes.put(mapping.state().claim(), it));
        return freeze.isPresent();
    }

    private void thaw(ClaimCalls.Held held) throws IOException, InterruptedException {
        Process freeze = freezes.remove(held.claim());
        if (freeze == null) {
            throw new IOException("it is not frozen");
        }
        FileSystem.thaw(freeze);
    }

    /// Unmounts everything, and releases the operator's claims. A device that stays in use, or whose paths a workload
    /// could write without it, keeps its mounts, is flushed, and fails when the process ends.
    @Override
    public void close() throws IOException {
        stopping = true;
        Deadline deadline = Deadline.after(STOP_TIMEOUT);
        try {
            boolean _ = operationEnded.await(busy::isEmpty, Call.TIMEOUT);
            var _ = Task.map(
                    List.copyOf(mappings.values()),
                    it -> attempt("unmount", it.state().source(), () -> detachBefore(deadline, it)));
            // This fails if the state of a device remains.
            boolean _ = devices.toFile().delete();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            forRoot.close();
            mappings.values().forEach(it -> it.abandon(MountServerLink.STOPPED));
            forService.close();
        }
    }

    private MountCalls.Attachment[] detachBefore(Deadline deadline, Mapping mapping)
            throws IOException, InterruptedException {
        if (new Unmounter(mapping, host).findExposure().isPresent()) {
            if (mapping.failure() == null) {
                mapping.fileSystem().sync();
            }
            return new MountCalls.Attachment[0];
        }
        while (true) {
            try {
                return detach(new MountCalls.Detach(mapping.state().source(), true, false), true);
            } catch (IOException e) {
                if (!mappings.containsValue(mapping)) {
                    throw e;
                }
                if (!deadline.pause(RETRY_INTERVAL)) {
                    mapping.fileSystem().sync();
                    throw e;
                }
            }
        }
    }
}
