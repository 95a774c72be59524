package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;

import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// A file system whose calls hang on request. Close it after the processes that use it, and [#thaw] it before.
public final class HangingFileSystem implements AutoCloseable {
    public enum Kind {
        /// FUSE without cached names and attributes. While its server is stopped, every operation hangs.
        SILENT,
        /// ext4. While it is frozen, all changes hang, including those that the fast path and native AIO make.
        FROZEN
    }

    public final Path root;
    private final @Nullable Process server;
    private boolean hangs;

    HangingFileSystem(Path directory, Kind kind) throws IOException {
        root = Files.createDirectory(directory.resolve("hanging"));
        Path store = directory.resolve("store");
        if (kind == Kind.SILENT) {
            Files.createFile(Files.createDirectory(store).resolve("mounted"));
            server = Peer.start(
                    directory.resolve("bindfs.log"),
                    "bindfs",
                    "-f",
                    "--multithreaded",
                    "--enable-lock-forwarding",
                    "-oattr_timeout=0,entry_timeout=0,negative_timeout=0",
                    store.toString(),
                    root.toString());
            await().until(() -> Files.exists(root.resolve("mounted")));
        } else {
            server = null;
            Peer.run("mkfs.ext4", "-q", store.toString(), "128M").expectSuccess();
            Peer.run("mount", "-o", "loop", store.toString(), root.toString()).expectSuccess();
        }
    }

    void hang() {
        setHangs(true);
    }

    public void thaw() {
        setHangs(false);
    }

    private void setHangs(boolean on) {
        if (hangs != on) {
            (server == null
                            ? Peer.run("fsfreeze", on ? "-f" : "-u", root.toString())
                            : Peer.run("kill", on ? "-STOP" : "-CONT", "" + server.pid()))
                    .expectSuccess();
            hangs = on;
        }
    }

    @Override
    public void close() {
        thaw();
        Peer.run("umount", "--lazy", root.toString()).expectSuccess();
        if (server != null) {
            server.destroyForcibly().onExit().join();
        }
    }
}
