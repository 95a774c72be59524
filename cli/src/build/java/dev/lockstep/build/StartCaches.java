package dev.lockstep.build;

import com.sun.net.httpserver.Filter;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import com.sun.net.httpserver.SimpleFileServer;
import java.io.File;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;

/// Builds the AOT caches that shorten start-up.
///
/// Each family of commands has its own training run and its own cache, because all classes of a
/// cache are loaded at every start. The families are the NBD server, quorums, the tools with and without
/// NBD, commands with URLs, replication servers, the daemon, monitor clients, and backups with and without S3.
///
/// Maven, `train-caches` and `./package` run this source file: `java StartCaches.java CLI`, with the
/// directory of the module `cli`. The caches are `CLI/target/start/*.aot`.
///
/// The exit status is 1 if a command of the training has failed in both attempts, which means that the program is
/// broken. It is [#INCOMPLETE] if this machine cannot make every cache; the program then only starts more slowly.
///
/// The JVM does not detect a cache built from other jars of the same names. A build therefore deletes
/// `target/start` before it replaces a jar. Unfinished caches are in a subdirectory with a unique name,
/// so a training of the old jars cannot publish them afterwards.
final class StartCaches {
    private static final int INCOMPLETE = 3;

    /// An exit status above this one is that of a signal: the one that stops a server, or that of the OOM killer.
    private static final int SIGNALLED = 128;

    private static final int DISK_BYTES = 4 << 20;

    /// Generous, because a busy machine may need minutes.
    private static final long LIMIT_SECONDS = 600;

    private static final long POLL_NANOS = TimeUnit.MILLISECONDS.toNanos(50);

    private static final Pattern PLACEHOLDER = Pattern.compile("@[a-z.]+");
    private static final String LOOPBACK = "127.0.0.1";

    /// TLS prefers AES only if the JVM has C2, which the launcher enables for such commands.
    private static final List<String> WITH_AES = List.of("-XX:TieredStopAtLevel=4");

    /// The JVM that will run the program: this one, or `-Druntime=DIRECTORY`.
    private final String runtime = System.getProperty("runtime", System.getProperty("java.home"));

    private final Path target;
    private final List<String> options;

    /// The options with which a run records method profiles; none with `LOCKSTEP_METHOD_PROFILES=off`.
    private final List<String> profiling;

    private final Map<String, String> addresses = new HashMap<>();
    private final Path scratch;
    private final Path unfinished;

    /// The working directory of the current attempt, in [#scratch].
    private Path directory;

    /// Whether a command has failed or hung in the current attempt.
    private boolean failed;

    /// Whether a cache is missing after the current attempt.
    private boolean incomplete;

    /// Whether the JVM has written a cache. A JVM that cannot do so rejects every training run.
    private boolean supported;

    private StartCaches(Path cli) throws IOException {
        Path build = cli.resolve("target");
        target = build.resolve("start");
        options = List.of(
                "@" + cli.resolve("src/build/java.options"),
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseTransparentHugePages",
                "-Dsun.net.httpserver.nodelay=true",
                "-Djava.library.path=" + build.resolve("native/META-INF/native"),
                "-cp",
                classPath(build));
        profiling = "off".equals(System.getenv("LOCKSTEP_METHOD_PROFILES"))
                ? List.of()
                : List.of(
                        "@" + cli.resolve("src/build/profiles/host.options"),
                        "-XX:+AOTRecordTraining",
                        "-XX:TieredStopAtLevel=4",
                        "-Dlockstep.profiled=true");
        unfinished = Files.createTempDirectory(Files.createDirectories(target), "training");
        scratch = Files.createTempDirectory("lockstep-rehearsal");
        directory = scratch;
    }

    /// Returns the launcher's class path.
    private static String classPath(Path build) throws IOException {
        StringBuilder path = new StringBuilder(build + "/lockstep.jar:");
        for (String module : List.of("block-core", "nbd-server", "control")) {
            try (DirectoryStream<Path> jars = Files.newDirectoryStream(build.resolve("lib"), module + "-*.jar")) {
                jars.forEach(jar -> path.append(jar).append(':'));
            }
        }
        return path + build.resolve("lib/*").toString();
    }

    /// Builds the caches.
    public static void main(String[] arguments) throws InterruptedException {
        try {
            System.exit(new StartCaches(Path.of(arguments[0]).toAbsolutePath()).train());
        } catch (IOException e) {
            System.out.println("cannot train the start-up caches on this machine, so commands start more slowly: " + e);
            System.exit(INCOMPLETE);
        }
    }

    /// Returns the exit status.
    private int train() throws IOException, InterruptedException {
        Runtime.getRuntime().addShutdownHook(new Thread(this::cleanUp));
        Thread.ofPlatform().daemon().start(this::exitWhenBuildIsDeleted);
        make();
        if (failed && supported) {
            // On an overloaded machine, a node can miss its peer's heartbeats.
            System.out.println("repeating the training of the start-up caches");
            make();
        }
        if (failed && supported) {
            System.out.println(
                    "the training of the start-up caches has failed twice. -Dlockstep.caches=false omits it");
            return 1;
        }
        return incomplete ? INCOMPLETE : 0;
    }

    private void exitWhenBuildIsDeleted() {
        while (Files.exists(unfinished)) {
            LockSupport.parkNanos(POLL_NANOS);
        }
        System.exit(1);
    }

    /// Kills the training runs that are left, and deletes their files. Holds the lock of [#launch].
    private synchronized void cleanUp() {
        ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly);
        ProcessHandle.current().children().forEach(child -> child.onExit().join());
        for (Path root : List.of(scratch, unfinished)) {
            try (Stream<Path> left = Files.walk(root)) {
                for (Path file : left.toList().reversed()) {
                    Files.delete(file);
                }
            } catch (IOException e) {
                System.out.println("cannot delete " + root + ": " + e);
            }
        }
    }

    private void make() throws IOException, InterruptedException {
        directory = Files.createTempDirectory(scratch, "");
        failed = false;
        incomplete = false;
        for (String name : List.of("disk", "a", "b", "base", "saved", "child0", "child1", "child2")) {
            makeDisk(name);
        }
        makeKey();
        choosePorts("@a.nbd", "@a.qmp", "@b.nbd", "@b.qmp", "@x.nbd", "@x.qmp", "@y.nbd", "@y.qmp", "@z.nbd", "@z.qmp");
        Process daemon = start("daemon", List.of(TrainingCommands.DAEMON));
        Process node = start(
                "pair",
                profiling,
                List.of(TrainingCommands.HOSTS, TrainingCommands.NODE.formatted("a", "b") + " --metrics 0"));
        Process peer = launch("peer", List.of(), List.of(TrainingCommands.NODE.formatted("b", "a")));
        Process quorum = start("quorum", WITH_AES, TrainingCommands.QUORUM);
        // A backing file would add the JSON mapper to the cache, and so to the memory of every NBD server.
        check("create", launch("create", List.of(), List.of("img create -f qcow2 plain.qcow2 4M")));
        Process server = start("nbd", TrainingCommands.NBD);
        if (listens("nbd", server, "socket") && listens("quorum", quorum, "secure")) {
            Process images = start("images", TrainingCommands.IMAGES);
            keep("tools", start("tools", WITH_AES, TrainingCommands.TOOLS));
            keep("images", images);
        }
        stop(server);
        stop(quorum);
        trainWeb(daemon);
        if (listens("pair", node, "a.export")
                && listens("peer", peer, "b.export")
                && listens("daemon", daemon, "qmp")) {
            Process backups = start("backup", TrainingCommands.BACKUP);
            check("roles", launch("roles", List.of(), TrainingCommands.ROLE_CHANGES));
            keep("backup", backups);
            keep("monitor", start("monitor", TrainingCommands.MONITOR));
        }
        stop(node);
        stop(peer);
        stop(daemon);
        keep("daemon", daemon);
        keep("nbd", server);
        keep("quorum", quorum);
        keep("pair", node);
        check("peer", peer);
        if (!Files.exists(directory.resolve("hosts.done"))) {
            fail("pair", "the training of the cluster has failed");
        }
        if (profiling.isEmpty()) {
            // The launcher then repeats the training, with the profiles.
            Files.writeString(target.resolve("pending"), "");
        }
    }

    /// Converts a file from an HTTPS server, so small that it needs no ranges, and the compressed image of
    /// [TrainingCommands#IMAGES]. The server also stands in for S3, as far as reading a manifest goes.
    private void trainWeb(Process daemon) throws IOException, InterruptedException {
        String keytool =
                Path.of(System.getProperty("java.home"), "bin", "keytool").toString();
        for (String action :
                List.of("-genkeypair -keyalg EC -dname CN=web -ext san=ip:" + LOOPBACK, "-exportcert -rfc -file ca")) {
            ProcessBuilder builder = new ProcessBuilder(keytool, "-J-XX:TieredStopAtLevel=1");
            builder.command().addAll(List.of((action + " -keystore store -storepass training").split(" ", -1)));
            await(builder.directory(directory.toFile()).start());
        }
        HttpsServer server = HttpsServer.create(new InetSocketAddress(LOOPBACK, 0), 0);
        try {
            char[] password = "training".toCharArray();
            KeyManagerFactory keys = KeyManagerFactory.getInstance("PKIX");
            keys.init(KeyStore.getInstance(directory.resolve("store").toFile(), password), password);
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(keys.getKeyManagers(), null, null);
            server.setHttpsConfigurator(new HttpsConfigurator(context));
            Files.writeString(directory.resolve("small"), "Not empty.");
            server.createContext("/", SimpleFileServer.createFileHandler(directory))
                    .getFilters()
                    .add(Filter.beforeHandler(
                            "ranges", it -> it.getResponseHeaders().set("Accept-Ranges", "bytes")));
            server.start();
            String url = "json:{'file':{'driver':'https','cainfo':'ca','url':'https://%s:%d/small'}}"
                    .formatted(LOOPBACK, server.getAddress().getPort())
                    .replace('\'', '"');
            Process web = start(
                    "web",
                    List.of(
                            "img convert " + url + " web",
                            "img convert --force -O qcow2 made web",
                            "nbd -r -f raw -k remote " + url,
                            "img info web",
                            "copy small web.raw"));
            if (listens("daemon", daemon, "qmp")) {
                trainS3(server.getAddress().getPort());
            }
            keep("web", web);
        } catch (GeneralSecurityException | IllegalArgumentException e) {
            System.out.println("web: no certificate was made: " + e);
            incomplete = true;
        } finally {
            server.stop(0);
        }
    }

    /// Fills the directory `bucket` with backups, and lists them through the HTTPS server.
    private void trainS3(int port) throws IOException, InterruptedException {
        Files.writeString(directory.resolve("aws"), """
            [default]
            aws_access_key_id = training
            aws_secret_access_key = training
            ca_bundle = ca
            endpoint_url = https://%s:%d
            """.formatted(LOOPBACK, port));
        List<String> commands = new ArrayList<>();
        TrainingCommands.BACKUP.forEach(command -> commands.add(command.replace("repository", "bucket")));
        commands.add("backup list --repo s3://bucket");
        keep("s3", start("s3", commands));
    }

    /// Sends SIGTERM. [Process#destroy] would also close the standard input, which halts a training run.
    private static void stop(Process server) {
        server.toHandle().destroy();
    }

    private void makeDisk(String name) throws IOException {
        try (RandomAccessFile disk =
                new RandomAccessFile(directory.resolve(name).toFile(), "rw")) {
            disk.setLength(DISK_BYTES);
            disk.write("Not empty.".getBytes(StandardCharsets.UTF_8));
        }
    }

    private void makeKey() throws IOException {
        byte[] key = new byte[32];
        new SecureRandom().nextBytes(key);
        Path file = Files.createFile(
                directory.resolve("keys.psk"),
                PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
        Files.writeString(file, "qemu:" + HexFormat.of().formatHex(key) + "\n");
    }

    /// The servers listen seconds later. On [#LOOPBACK], any program's connection could take a port meanwhile, so they
    /// get a loopback address of their own.
    private void choosePorts(String... names) throws IOException {
        SecureRandom random = new SecureRandom();
        String host = "127.1.%d.%d".formatted(random.nextInt(256), random.nextInt(1, 255));
        List<ServerSocket> held = new ArrayList<>();
        for (String name : names) {
            held.add(new ServerSocket(0, 1, InetAddress.ofLiteral(host)));
            addresses.put(name, host + ":" + held.getLast().getLocalPort());
        }
        for (ServerSocket socket : held) {
            socket.close();
        }
    }

    private String withAddresses(String command) {
        return PLACEHOLDER.matcher(command).replaceAll(name -> Objects.requireNonNull(addresses.get(name.group())));
    }

    /// Polls for a server's socket.
    private boolean listens(String name, Process server, String socket) {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(LIMIT_SECONDS);
        while (System.nanoTime() < deadline && server.isAlive()) {
            if (Files.exists(directory.resolve(socket))) {
                return true;
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
        fail(name, "the server does not listen");
        return false;
    }

    /// Starts a training run, which writes a cache when it ends.
    private Process start(String name, List<String> commands) throws IOException {
        return start(name, List.of(), commands);
    }

    private Process start(String name, List<String> moreOptions, List<String> commands) throws IOException {
        List<String> recording = new ArrayList<>(moreOptions);
        recording.add("-XX:AOTCacheOutput=" + unfinished.resolve(name));
        return launch(name, recording, commands);
    }

    private synchronized Process launch(String name, List<String> moreOptions, List<String> commands)
            throws IOException {
        List<String> line = new ArrayList<>();
        line.add(Path.of(runtime, "bin", "java").toString());
        line.addAll(options);
        line.addAll(moreOptions);
        line.add("dev.lockstep.cli.Rehearsal");
        commands.forEach(command -> line.add(withAddresses(command)));
        File log = target.resolve(name + ".log").toFile();
        ProcessBuilder builder = new ProcessBuilder(line);
        // The hosts must not reach the guests of an installed Lockstep.
        builder.environment()
                .put("LOCKSTEP_STATE_DIR", directory.resolve("switch-state").toString());
        builder.environment()
                .put("LOCKSTEP_GUEST_SOCKET", directory.resolve("no-libvirt").toString());
        // No request may reach the user's own S3 server.
        builder.environment().keySet().removeIf(variable -> variable.startsWith("AWS_"));
        builder.environment().putAll(Map.of("AWS_CONFIG_FILE", "aws", "AWS_SHARED_CREDENTIALS_FILE", "aws"));
        return builder.directory(directory.toFile())
                .redirectErrorStream(true)
                .redirectOutput(log)
                .start();
    }

    /// Waits for a process, and kills it after the time limit. Returns whether it ended by itself.
    private static boolean await(Process process) throws InterruptedException {
        boolean ended = process.waitFor(LIMIT_SECONDS, TimeUnit.SECONDS);
        if (!ended) {
            process.destroyForcibly().waitFor();
        }
        return ended;
    }

    /// Replaces a cache atomically. Running processes keep the old file.
    private void keep(String name, Process rehearsal) throws IOException, InterruptedException {
        Path made = unfinished.resolve(name);
        if (check(name, rehearsal) && Files.exists(made)) {
            supported = true;
            Files.move(made, target.resolve(name + ".aot"), StandardCopyOption.ATOMIC_MOVE);
        } else {
            System.out.println(name + ": no cache was made, see " + target.resolve(name + ".log"));
            incomplete = true;
        }
    }

    /// Waits for a run, and records its failure. Returns whether it ended by itself.
    private boolean check(String name, Process run) throws InterruptedException {
        boolean ended = await(run);
        if (!ended || (run.exitValue() != 0 && run.exitValue() < SIGNALLED)) {
            fail(name, "a command of the training has failed");
        }
        return ended;
    }

    private void fail(String name, String problem) {
        System.out.printf("%s: %s, see %s.log%n", name, problem, target.resolve(name));
        failed = true;
    }
}
