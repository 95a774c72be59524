package dev.lockstep.cli.backup;

import dev.lockstep.backup.BackupWriter;
import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Instant;
import java.time.InstantSource;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Takes one backup of a server's disks.
///
/// Each backup gets a new dirty bitmap, added just before its jobs start. The previous bitmap keeps
/// recording and is removed only after the manifest lists the new backup, so a run that fails or is
/// killed loses no marks.
///
/// The secondary of a pair gets a bitmap too. If the pair is in sync when the jobs start, that bitmap
/// also covers every later change, and the backup after a switchover or failover is incremental.
final class BackupRun {
    /// What the user asked for.
    ///
    /// @param disks the exports or nodes to back up; empty for all exports
    /// @param sameDisk whether a disk is the one that was backed up under its name, wherever it is now
    /// @param assumeUnchanged whether no other program writes to the [BackingFiles] that have no version
    /// @param decrypt whether a repository without a key may receive an encrypted disk
    /// @param speed the limit for each job in bytes per second, or 0
    record Request(
            List<String> disks,
            boolean full,
            boolean sameDisk,
            boolean assumeUnchanged,
            boolean compress,
            boolean decrypt,
            DataListener listener,
            long speed,
            @Nullable FreezeHooks hooks,
            InstantSource clock) {}

    private final Repository repository;
    private final Server server;
    private final ServerObjects objects;
    private final Request request;
    private final Consumer<String> report;

    /// The name of each disk's new bitmap. The names differ, so that a bitmap identifies its disk.
    private final Map<Source.Part, String> bitmaps = new LinkedHashMap<>();

    private final Map<Source.Part, List<Manifest.Range>> lost = new LinkedHashMap<>();

    private List<Source.Part> encryptedParts = List.of();

    /// Whether the jobs need `decrypt`, because the server cannot see what this command does with the data.
    private boolean passesDecrypt;

    private Instant time = Instant.EPOCH;
    private @Nullable String thawFailure;
    private List<String> omitted = List.of();

    /// @param repository if it has a key, the backup is encrypted
    /// @param report receives progress, and the reason for a full backup
    BackupRun(Repository repository, Server server, Request request, Consumer<String> report) {
        this.repository = repository;
        this.server = server;
        this.request = request;
        this.report = report;
        objects = new ServerObjects(server, repository.manifest());
    }

    /// Returns the status of the server's pair, or null if the server is not a node of a pair.
    static @Nullable JsonNode pairStatus(Server server) throws IOException, InterruptedException {
        List<String> commands = server.query("query-commands").findValuesAsString("name");
        if (!commands.contains("blockdev-backup")) {
            throw new IOException(
                    "this server cannot run backup jobs; use the monitor of `lockstep nbd`, `lockstep daemon` or a pair");
        }
        return commands.contains("colo-status") ? server.query("colo-status") : null;
    }

    /// Takes the backup, and returns it once the manifest lists it durably.
    Manifest.Backup run() throws IOException, InterruptedException {
        JsonNode pair = pairStatus(server);
        if (pair != null && !request.disks().isEmpty()) {
            throw new IOException("all disks of a pair are backed up together; leave out --disk");
        }
        repository.cleanUp();
        repository.checkKey();
        objects.removeJobs();
        DiskSelection selection = DiskSelection.open(server, request.disks());
        omitted = selection.failures();
        Map<String, JsonNode> nodes = server.nodes();
        List<Source> sources = pair == null
                ? Source.ofExports(server, nodes, selection.names(), request.assumeUnchanged())
                : List.of(Source.ofPair(server, pair, nodes, request.assumeUnchanged()));
        checkEncryption(sources, nodes);
        List<Source.Part> parts =
                sources.stream().flatMap(source -> source.parts().stream()).toList();
        Histories histories = new Histories(repository.manifest(), parts, request.sameDisk());
        for (String file : repository.unlistedImages()) {
            report.accept("warning: the manifest does not list %s; the file is left alone".formatted(file));
        }
        List<BackupPlan> plans = new ArrayList<>();
        for (Source source : sources) {
            BackupPlan plan = request.full()
                    ? BackupPlan.full(source, "--full was given")
                    : BackupPlan.of(source, repository, histories);
            plans.add(plan);
            if (plan.fullReason() != null) {
                report.accept("full backup: " + plan.fullReason());
            }
        }
        Pruner.mergeBeforeBackup(
                repository,
                parts.stream()
                        .flatMap(part -> Stream.ofNullable(histories.previous(part)))
                        .map(Manifest.Disk::history)
                        .collect(Collectors.toSet()),
                () -> plans.stream().mapToLong(BackupPlan::bytesMax).sum(),
                report);
        int id = repository.nextId();
        for (Source.Part part : parts) {
            bitmaps.put(
                    part,
                    objects.prefix() + id + "-" + UUID.randomUUID().toString().substring(0, 8) + part.version());
        }
        try (Closer connections = new Closer()) {
            List<Server> peers = pair == null ? List.of() : preparePeers(pair, connections);
            List<BackupWriter.Target> targets = plans.stream()
                    .flatMap(plan -> plan.source().parts().stream()
                            .map(part -> new BackupWriter.Target(part.name(), part.sizeBytes(), plan.backing(part))))
                    .toList();
            try (BackupWriter writer = new BackupWriter(repository, id, targets, Map.of(), request.compress())) {
                return commit(writer, histories, copy(writer, plans, peers.isEmpty() ? null : pair));
            } finally {
                cleanUp(peers);
            }
        }
    }

    private void checkEncryption(List<Source> sources, Map<String, JsonNode> nodes)
            throws IOException, InterruptedException {
        Set<String> encrypted = server.encryptedDisks(nodes);
        encryptedParts = sources.stream()
                .filter(source -> encrypted.contains(source.node()))
                .flatMap(source -> source.parts().stream())
                .toList();
        if (encryptedParts.isEmpty()) {
            return;
        }
        if (!repository.hasKey() && !request.decrypt()) {
            throw EncryptionRule.refusal("the backup", "Pass --encrypt and --key-file, or --decrypt to allow that");
        }
        passesDecrypt = server.accepts("blockdev-backup", "decrypt");
    }

    /// Returns the message of a thaw hook that failed during [#run], or null.
    @Nullable
    String thawFailure() {
        return thawFailure;
    }

    /// Returns a message for each disk that [#run] has left out because the server cannot open it.
    List<String> omitted() {
        return omitted;
    }

    /// Adds the new bitmaps on each secondary, and returns the monitors of those on which that was possible.
    private List<Server> preparePeers(JsonNode pair, Closer connections) throws InterruptedException {
        List<String> addresses = pair.has("members")
                ? pair.path("members")
                        .valueStream()
                        .filter(member -> member.path("role").asString().equals("secondary"))
                        .map(member -> member.path("address").asString())
                        .toList()
                : List.of(pair.at("/peer/address").asString());
        List<Server> peers = new ArrayList<>();
        for (String address : addresses) {
            try {
                peers.add(preparePeer(pair, address, connections));
            } catch (IOException | IllegalArgumentException e) {
                report.accept(
                        "warning: cannot add a dirty bitmap on the secondary %s(%s), so a backup there will be full"
                                .formatted(pair.has("members") ? address + " " : "", e.getMessage()));
            }
        }
        return peers;
    }

    private Server preparePeer(JsonNode pair, String address, Closer connections)
            throws IOException, InterruptedException {
        if (!isInSync(pair, pair)) {
            throw new IOException("the pair is not in sync");
        }
        Server peer = connections.add(server.connectPeer(Address.parse(address)));
        if (!peer.query("colo-status").path("generation").equals(pair.path("generation"))) {
            throw new IOException("another node answers at " + address);
        }
        ServerObjects peerObjects = new ServerObjects(peer, objects.prefix());
        peerObjects.removeJobs();
        for (Source.Part part : bitmaps.keySet()) {
            peerObjects.addBitmap(
                    part.peerNode(),
                    peerBitmap(part),
                    part.sizeBytes(),
                    BackingFiles.of(peer, part.peerNode(), false, request.assumeUnchanged()));
        }
        return peer;
    }

    private String peerBitmap(Source.Part part) {
        return bitmap(part) + "-peer";
    }

    private String bitmap(Source.Part part) {
        return Objects.requireNonNull(bitmaps.get(part));
    }

    private static boolean isInSync(JsonNode before, JsonNode now) {
        return now.path("state").asString().equals("running")
                && now.path("inSync").asBoolean()
                && now.path("generation").equals(before.path("generation"));
    }

    /// Writes the images, and returns whether the secondary's new bitmaps cover every write since the backup.
    ///
    /// @param pair the pair's earlier status if its secondary has the new bitmaps, else null
    private boolean copy(BackupWriter writer, List<BackupPlan> plans, @Nullable JsonNode pair)
            throws IOException, InterruptedException {
        try (TargetServer targets = new TargetServer(request.listener())) {
            ArrayNode actions = Json.array();
            Map<String, Source> sources = new LinkedHashMap<>();
            for (BackupPlan plan : plans) {
                String name = objects.prefix() + plans.indexOf(plan);
                addTarget(name, targets.export(plan.source(), prepareParts(writer, plan)));
                sources.put(name, plan.source());
                addActions(actions, name, plan);
            }
            try {
                startJobs(actions);
                boolean peerCovered = pair != null && isInSync(pair, server.query("colo-status"));
                for (JsonNode job : awaitJobs(plans.size(), writer)) {
                    Objects.requireNonNull(sources.get(job.path("id").asString()))
                            .parts()
                            .forEach(part -> lost.put(part, part.lostIn(job)));
                }
                objects.removeJobs();
                return peerCovered;
            } catch (IOException | InterruptedException | RuntimeException e) {
                // The target server waits for its requests.
                writer.cancel();
                throw e;
            }
        }
    }

    /// Fixes the backup's point in time.
    private void startJobs(ArrayNode actions) throws IOException, InterruptedException {
        Interruption.Task start = () -> {
            server.execute("transaction", Json.object().set("actions", actions));
            time = request.clock().instant().truncatedTo(ChronoUnit.SECONDS);
        };
        FreezeHooks hooks = request.hooks();
        if (hooks == null) {
            start.run();
            return;
        }
        hooks.whileFrozen(start, failure -> {
            thawFailure = failure;
            report.accept("warning: " + failure);
        });
    }

    private Manifest.Backup commit(BackupWriter writer, Histories histories, boolean peerCovered) throws IOException {
        List<Manifest.Disk> disks = new ArrayList<>();
        for (Source.Part part : bitmaps.keySet()) {
            String file = writer.file(part.name());
            Manifest.Disk previous = histories.previous(part);
            disks.add(new Manifest.Disk(
                    part.name(),
                    part.sizeBytes(),
                    file,
                    peerCovered ? List.of(bitmap(part), peerBitmap(part)) : List.of(bitmap(part)),
                    previous == null ? file : previous.history(),
                    part.source(),
                    lost.getOrDefault(part, List.of()),
                    repository.hasKey() && encryptedParts.contains(part)));
        }
        List<Manifest.Backup> backups = new ArrayList<>();
        for (Manifest.Backup backup : repository.manifest().backups()) {
            boolean unconfirmed = histories.isUnconfirmed(backup);
            backups.add(unconfirmed ? backup.withPinned(true) : backup);
            if (unconfirmed) {
                report.accept(
                        "warning: pinning backup %s, which does not record its source and may be of another disk. If it is of the same disk, run `lockstep backup unpin`"
                                .formatted(backup.id()));
            }
        }
        if (!backups.isEmpty() && time.isBefore(backups.getLast().instant())) {
            report.accept("warning: the clock is behind the time of backup %s, %s"
                    .formatted(backups.getLast().id(), backups.getLast().localTime()));
        }
        return writer.commit(time, disks, null, backups);
    }

    /// Adds the new bitmap of each part, and returns their target disks.
    private List<Gate> prepareParts(BackupWriter writer, BackupPlan plan) throws IOException, InterruptedException {
        List<Gate> gates = new ArrayList<>();
        for (Source.Part part : plan.source().parts()) {
            gates.add(writer.disk(part.name()));
            String notPersistent = objects.addBitmap(part.node(), bitmap(part), part.sizeBytes(), part.backing());
            if (notPersistent != null) {
                report.accept("warning: the first backup of %s after a restart of the server will be full: %s"
                        .formatted(part.name(), notPersistent));
            }
        }
        return gates;
    }

    private void addTarget(String name, ObjectNode options) throws IOException, InterruptedException {
        try {
            server.execute("blockdev-add", options.put("node-name", name));
        } catch (QmpException e) {
            if (!options.has(TargetServer.KEY_OPTION) || !e.description().contains(TargetServer.KEY_OPTION)) {
                throw new IOException(
                        "the server cannot connect to this command: %s. If it runs on another host or in a container, pass --listen with an address that it can reach"
                                .formatted(e.description()),
                        e);
            }
            if (request.listener().tls() == DataListener.Tls.REQUIRED) {
                throw new IOException(
                        "the server is too old to encrypt the data connection; upgrade and restart it, or pass --insecure",
                        e);
            }
            report.accept("warning: the server is too old to encrypt the data connection");
            addTarget(name, options.without(TargetServer.KEY_OPTION));
        }
    }

    private void addActions(ArrayNode actions, String name, BackupPlan plan) {
        Source source = plan.source();
        ObjectNode job = Json.object()
                .put("job-id", name)
                .put("device", source.node())
                .put("target", name)
                .put("speed", request.speed())
                .put("auto-dismiss", false)
                .put("sync", "full");
        if (source.checksummed()) {
            job.put("zero-lost", true);
        }
        if (passesDecrypt) {
            job.put("decrypt", true);
        }
        if (!plan.bases().isEmpty()) {
            // The job reads a temporary copy, which also joins the bitmaps of a pair's disks.
            String joined = bitmap(source.parts().getFirst()) + "-job";
            addAction(
                    actions,
                    "block-dirty-bitmap-add",
                    ServerObjects.bitmap(source.node(), joined).put("disabled", true));
            ObjectNode merge = Json.object().put("node", source.node()).put("target", joined);
            ArrayNode sources = merge.putArray("bitmaps");
            for (Source.Part part : source.parts()) {
                for (String bitmap :
                        plan.bases().get(source.parts().indexOf(part)).bitmaps()) {
                    ObjectNode marks = ServerObjects.bitmap(part.node(), bitmap);
                    sources.add(part.sizeBytes() == source.sizeBytes() ? marks : marks.put("offset", part.offset()));
                }
            }
            addAction(actions, "block-dirty-bitmap-merge", merge);
            job.put("sync", "bitmap").put("bitmap", joined).put("bitmap-mode", "never");
        }
        addAction(actions, "blockdev-backup", job);
    }

    private static void addAction(ArrayNode actions, String type, ObjectNode data) {
        actions.addObject().put("type", type).set("data", data);
    }

    /// Returns the jobs once all have succeeded.
    private List<JsonNode> awaitJobs(int count, BackupWriter writer) throws IOException, InterruptedException {
        long started = System.nanoTime();
        long reported = -1;
        while (true) {
            List<JsonNode> jobs = objects.jobs();
            for (JsonNode job : jobs) {
                if (job.has("error")) {
                    try {
                        writer.checkWrites();
                    } catch (IOException e) {
                        throw failure(Failure.sentence(e));
                    }
                    throw failure(job.path("error").asString());
                }
            }
            if (jobs.size() != count) {
                throw failure("another client of the monitor dismissed its job");
            }
            long done = jobs.stream()
                    .mapToLong(job -> job.path("current-progress").asLong())
                    .sum();
            long total = jobs.stream()
                    .mapToLong(job -> job.path("total-progress").asLong())
                    .sum();
            boolean concluded =
                    jobs.stream().allMatch(job -> job.path("status").asString().equals("concluded"));
            long percent = concluded ? 100 : Math.min(99, 100 * done / Math.max(1, total));
            if (percent != reported) {
                reported = percent;
                report.accept(progress(percent, done, total, System.nanoTime() - started));
            }
            if (concluded) {
                return jobs;
            }

            server.awaitChange();
        }
    }

    private static IOException failure(String cause) {
        return new IOException(
                "the backup failed: %s. Earlier backups are intact; correct this and run it again".formatted(cause));
    }

    /// Formats `42 %, 4.2 GiB of 10 GiB, 210 MiB/s, 0:28 left`.
    private static String progress(long percent, long done, long total, long nanos) {
        String amount = "%d %%, %s of %s".formatted(percent, Sizes.human(done), Sizes.human(total));
        long rate = nanos < 1_000_000_000 ? 0 : (long) (done * 1e9 / nanos);
        long left = (total - done) / Math.max(1, rate);
        return rate == 0 ? amount : "%s, %s/s, %d:%02d left".formatted(amount, Sizes.human(rate), left / 60, left % 60);
    }

    /// Removes what is no longer needed, after success or failure. The next run repeats a step that fails.
    private void cleanUp(List<Server> peers) {
        try {
            Interruption.shield(() -> {
                // This also rereads the manifest, which decides which bitmaps stay. It fails if another run has taken
                // over, whose jobs and bitmaps have the same prefix.
                repository.cleanUp();
                objects.removeJobs();
                objects.removeUnusedBitmaps(repository.manifest());
                for (Server peer : peers) {
                    new ServerObjects(peer, objects.prefix()).removeUnusedBitmaps(repository.manifest());
                }
            });
        } catch (IOException e) {
            report.accept("warning: cannot clean up (%s); the next run will".formatted(Failure.sentence(e)));
        }
    }
}
