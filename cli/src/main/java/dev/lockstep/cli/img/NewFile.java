package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.StoredFile;
import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The file that a name means, if it means one.
final class NewFile {
    /// As many as the kernel follows.
    private static final int LINKS_MAX = 40;

    private NewFile() {}

    /// The path of the file that holds an image, or null if that is no file: a server, say. Of a
    /// symbolic link it is where that leads, be something there or not: the link itself stays.
    static @Nullable Path pathOf(ImageSpec spec) throws IOException {
        Options holder = holder(spec);
        boolean file = holder.find("driver") instanceof Option.Text(String driver) && driver.equals("file");
        return file && holder.find("filename") instanceof Option.Text(String name) ? followed(Path.of(name)) : null;
    }

    private static Options holder(ImageSpec spec) throws BlockException {
        Options tree = Images.tree(spec, null);
        return tree.find("file") instanceof Options child ? child : tree;
    }

    /// Whether what holds an image can have any length: a file, and no device or server.
    static boolean isResizable(ImageSpec spec) throws IOException {
        return pathOf(spec) != null || StoredFile.is(holder(spec));
    }

    private static Path followed(Path path) throws IOException {
        Path end = path;
        for (int links = 0; Files.isSymbolicLink(end); links++) {
            if (links == LINKS_MAX) {
                throw new BlockException(Kind.INVALID, "%s is a link that leads nowhere".formatted(path));
            }
            end = end.resolveSibling(Files.readSymbolicLink(end));
        }
        return end;
    }

    /// Takes the options that tell QEMU how a file system is to lay a file out.
    static void readHints(OptionReader options) throws BlockException {
        boolean _ = options.truth("nocow", false);
        long _ = options.bytes("extent_size_hint", 0);
    }

    /// Takes away what was made for an image that did not come about.
    @FunctionalInterface
    interface Undoing {
        void run() throws IOException;
    }

    /// Makes an image. If that fails, nothing is there that was not before.
    ///
    /// @return takes it away, if there was nothing before
    static Undoing make(NewImage image, String file, String cache) throws IOException {
        Undoing undoing = createIfMissing(file);
        boolean done = false;
        try {
            image.make(file, cache);
            done = true;
            return undoing;
        } finally {
            if (!done) {
                undoing.run();
            }
        }
    }

    /// Makes an empty file where there is none.
    ///
    /// @return takes it away, if there was none
    static Undoing createIfMissing(String file) throws IOException {
        ImageSpec spec = new ImageSpec(file, "raw", false);
        Options holder = holder(spec);
        if (StoredFile.is(holder)) {
            return StoredFile.createIfMissing(holder, spec.objects())
                    ? () -> StoredFile.delete(holder, spec.objects())
                    : () -> {};
        }
        Path path = pathOf(spec);
        if (path == null || Files.exists(path)) {
            return () -> {};
        }
        try {
            Files.createFile(path);
            return () -> Files.deleteIfExists(path);
        } catch (FileAlreadyExistsException _) {
            // Somebody else was first; who of us may use it is decided by its lock.
            return () -> {};
        } catch (NoSuchFileException e) {
            throw new IOException("cannot make %s: its folder does not exist".formatted(path), e);
        } catch (IOException e) {
            throw new IOException("cannot make %s: %s".formatted(path, FileErrors.reason(e)), e);
        }
    }
}
