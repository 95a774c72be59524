package dev.lockstep.block.gluster;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.block.clientlib.NativeLibrary;
import dev.lockstep.block.clientlib.NativeLibrary.Function;
import dev.lockstep.block.clientlib.NativeLibrary.Returns;
import org.jspecify.annotations.Nullable;

/// Bindings for the part of `glfs.h` (GlusterFS 6 and later) that disks need. Files, volumes and
/// strings are passed as addresses.
final class Gfapi {
    private static final int EIO = 5;

    // glfs_t *glfs_new(const char *volume)
    final Function create;
    // int glfs_set_volfile_server(glfs_t *, const char *transport, const char *host, int port)
    final Function addServer;
    // int glfs_set_logging(glfs_t *, const char *file, int level)
    final Function setLogging;
    // int glfs_set_xlator_option(glfs_t *, const char *xlator, const char *key, const char *value)
    final Function setOption;
    // int glfs_init(glfs_t *)
    final Function init;
    // ssize_t glfs_get_volfile(glfs_t *, void *, size_t); a negative result is the number of bytes that do not fit
    final Function getVolfile;
    // int glfs_fini(glfs_t *)
    final Function fini;
    // glfs_fd_t *glfs_open(glfs_t *, const char *path, int flags)
    final Function open;
    // glfs_fd_t *glfs_creat(glfs_t *, const char *path, int flags, mode_t mode)
    final Function creat;
    // int glfs_unlink(glfs_t *, const char *path)
    final Function unlink;
    // ssize_t glfs_getxattr(glfs_t *, const char *path, const char *name, void *value, size_t)
    final Function getxattr;

    // glfs_fd_t *glfs_dup(glfs_fd_t *)
    final Function dup;
    // int glfs_close(glfs_fd_t *)
    final Function close;
    // off_t glfs_lseek(glfs_fd_t *, off_t offset, int whence)
    final Function lseek;
    // int glfs_fstat(glfs_fd_t *, struct stat *)
    final Function fstat;
    // int glfs_ftruncate(glfs_fd_t *, off_t, struct glfs_stat *before, struct glfs_stat *after)
    final Function ftruncate;
    // int glfs_pread_async(glfs_fd_t *, void *, size_t, off_t, int flags, glfs_io_cbk, void *data)
    final Function pread;
    // int glfs_pwrite_async(glfs_fd_t *, const void *, size_t, off_t, int flags, glfs_io_cbk, void
    // *)
    final Function pwrite;
    // int glfs_zerofill_async(glfs_fd_t *, off_t, off_t length, glfs_io_cbk, void *data)
    final Function zerofill;
    // int glfs_discard_async(glfs_fd_t *, off_t, size_t, glfs_io_cbk, void *data)
    final Function discard;
    // int glfs_fsync_async(glfs_fd_t *, glfs_io_cbk, void *data)
    final Function fsync;

    // The blocking forms. Their last parameters, `struct glfs_stat *`, may be NULL.
    // ssize_t glfs_pread(glfs_fd_t *, void *, size_t, off_t, int flags, ...)
    final Function blockingPread;
    // ssize_t glfs_pwrite(glfs_fd_t *, const void *, size_t, off_t, int flags, ...)
    final Function blockingPwrite;
    // int glfs_zerofill(glfs_fd_t *, off_t, off_t length)
    final Function blockingZerofill;
    // int glfs_discard(glfs_fd_t *, off_t, size_t)
    final Function blockingDiscard;
    // int glfs_fsync(glfs_fd_t *, ...)
    final Function blockingFsync;

    /// The `glfs_io_cbk` that completes the request whose token is its `data` argument. It reports
    /// every failure as `EIO`; see [GlusterFile#errorOf].
    final long onCompletion;

    private Gfapi(NativeLibrary library) throws BlockException {
        create = library.find("glfs_new", Returns.ADDRESS);
        addServer = library.find("glfs_set_volfile_server", Returns.INT);
        setLogging = library.find("glfs_set_logging", Returns.INT);
        setOption = library.find("glfs_set_xlator_option", Returns.INT);
        init = library.find("glfs_init", Returns.INT);
        getVolfile = library.find("glfs_get_volfile", Returns.STATUS);
        fini = library.find("glfs_fini", Returns.INT);
        open = library.find("glfs_open", Returns.ADDRESS);
        creat = library.find("glfs_creat", Returns.ADDRESS);
        unlink = library.find("glfs_unlink", Returns.INT);
        getxattr = library.find("glfs_getxattr", Returns.LONG);
        close = library.find("glfs_close", Returns.INT);
        lseek = library.find("glfs_lseek", Returns.LONG);
        fstat = library.find("glfs_fstat", Returns.INT);
        ftruncate = library.find("glfs_ftruncate", Returns.INT);
        pread = library.find("glfs_pread_async", Returns.INT);
        pwrite = library.find("glfs_pwrite_async", Returns.INT);
        zerofill = library.find("glfs_zerofill_async", Returns.INT);
        discard = library.find("glfs_discard_async", Returns.INT);
        fsync = library.find("glfs_fsync_async", Returns.INT);
        dup = library.find("glfs_dup", Returns.ADDRESS);
        blockingPread = library.find("glfs_pread", Returns.LONG);
        blockingPwrite = library.find("glfs_pwrite", Returns.LONG);
        blockingZerofill = library.find("glfs_zerofill", Returns.INT);
        blockingDiscard = library.find("glfs_discard", Returns.INT);
        blockingFsync = library.find("glfs_fsync", Returns.INT);
        onCompletion = Answer.callback((_, result, _, _, token) -> {
            Answer.give(token, result < 0 ? -EIO : result);
            return 0;
        });
    }

    /// Loads the library on first use.
    ///
    /// @throws BlockException if it is not installed
    static Gfapi load() throws BlockException {
        Gfapi found = loaded;
        if (found == null) {
            found = new Gfapi(NativeLibrary.load("libgfapi.so.0", "GlusterFS", "libgfapi0"));
            loaded = found;
        }
        return found;
    }

    /// A race may load the library twice, which is harmless.
    private static volatile @Nullable Gfapi loaded;
}
