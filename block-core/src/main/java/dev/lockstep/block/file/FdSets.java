package dev.lockstep.block.file;

import dev.lockstep.block.FileCalls;
import dev.lockstep.block.posix.Libc;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.locks.ReentrantLock;

/// The process's fd sets: numbered groups of descriptors that a management program has passed in.
/// Opening `/dev/fdset/N` uses the member of set N whose access mode matches, so the process can
/// use files that it has no permission to open.
public final class FdSets {
    private static final String PREFIX = "/dev/fdset/";
    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final int F_DUPFD_CLOEXEC = 1030;
    private static final int ACCESS_MASK = 3;

    /// Guards `SETS`.
    private static final ReentrantLock LOCK = new ReentrantLock();

    private static final Map<Long, List<Member>> SETS = new TreeMap<>();

    private FdSets() {}

    /// A descriptor in a set.
    ///
    /// @param opaque the client's label for it; may be empty
    public record Member(int fd, String opaque) {}

    /// All sets, by their numbers.
    public static Map<Long, List<Member>> all() {
        LOCK.lock();
        try {
            Map<Long, List<Member>> copy = new TreeMap<>();
            SETS.forEach((id, members) -> copy.put(id, List.copyOf(members)));
            return copy;
        } finally {
            LOCK.unlock();
        }
    }

    /// Adds a descriptor, which the set then owns.
    ///
    /// @param id the set, or negative for a new one
    /// @return the set's number
    public static long add(long id, Member member) {
        LOCK.lock();
        try {
            long set = id;
            for (long free = 0; set < 0; free++) {
                set = SETS.containsKey(free) ? set : free;
            }
            SETS.computeIfAbsent(set, _ -> new ArrayList<>()).add(member);
            return set;
        } finally {
            LOCK.unlock();
        }
    }

    /// Closes one descriptor or a whole set. Nodes that have opened the file are not affected.
    ///
    /// @param fd the descriptor, or negative for all
    /// @return whether anything was removed
    public static boolean remove(long id, int fd) {
        LOCK.lock();
        try {
            List<Member> members = SETS.getOrDefault(id, new ArrayList<>());
            List<Member> leaving =
                    members.stream().filter(member -> fd < 0 || member.fd == fd).toList();
            leaving.forEach(member -> Posix.close(member.fd));
            members.removeAll(leaving);
            if (members.isEmpty()) {
                SETS.remove(id);
            }
            return !leaving.isEmpty();
        } finally {
            LOCK.unlock();
        }
    }

    /// Whether a name is that of a set.
    static boolean contains(String name) {
        return name.startsWith(PREFIX);
    }

    /// Opens a path or an fd set.
    ///
    /// @return a descriptor, or a negated error number
    static int open(String name, int flags) {
        if (!contains(name)) {
            return FileCalls.call(() -> Posix.open(name, flags, 0));
        }
        LOCK.lock();
        try {
            long id = Long.parseLong(name.substring(PREFIX.length()));
            List<Member> members = SETS.get(id);
            if (members == null) {
                return Errno.ENOENT.result();
            }
            for (Member member : members) {
                int copy = copy(member.fd, flags);
                if (!Errno.EACCES.is(copy)) {
                    return copy;
                }
            }
            return Errno.EACCES.result();
        } catch (NumberFormatException _) {
            return Errno.ENOENT.result();
        } finally {
            LOCK.unlock();
        }
    }

    /// Returns a new descriptor for the file of `fd`, if its access mode matches `flags`.
    ///
    /// @return the descriptor, or a negated error number
    static int copy(int fd, int flags) {
        int opened = Libc.call("fcntl", fd, F_GETFL);
        if ((opened & ACCESS_MASK) != (flags & ACCESS_MASK)) {
            return Errno.EACCES.result();
        }
        // A duplicate shares its locks and O_DIRECT with every other node that uses this descriptor,
        // so it is only the fallback for a file that this process may not open.
        int reopened = Posix.open("/proc/self/fd/" + fd, flags, 0);
        if (reopened >= 0) {
            return reopened;
        }
        int copy = copy(fd);
        if (copy >= 0 && Libc.call("fcntl", copy, F_SETFL, flags & Posix.O_DIRECT) < 0) {
            int _ = Posix.close(copy);
            return Errno.EINVAL.result();
        }
        return copy;
    }

    /// Duplicates a descriptor. Returns a negated error number on failure.
    static int copy(int fd) {
        int copy = Libc.call("fcntl", fd, F_DUPFD_CLOEXEC, 0);
        return copy < 0 ? Errno.EMFILE.result() : copy;
    }
}
