package dev.lockstep.block.file;

import dev.lockstep.block.posix.Libc;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.locks.ReentrantLock;

/// Open files that somebody handed to this process, in numbered sets: `/dev/fdset/N` is the name of
/// whichever file of set N was opened as it is needed. So a process can use what it may not open.
public final class FdSets {
    private static final String PREFIX = "/dev/fdset/";
    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final int F_DUPFD_CLOEXEC = 1030;
    private static final int ACCESS_MASK = 3;

    /// Guards: sets.
    private static final ReentrantLock LOCK = new ReentrantLock();

    private static final Map<Long, List<Member>> SETS = new TreeMap<>();

    private FdSets() {}

    /// A file of a set.
    ///
    /// @param opaque what whoever added it wants to know it by; may be empty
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

    /// Adds a file, which belongs to its set from now on.
    ///
    /// @param id the set; negative for a new one
    /// @return the set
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

    /// Removes a file, or all of a set. Who has opened it keeps it.
    ///
    /// @param fd its number, or negative for all
    /// @return whether there was one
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

    /// Opens a file, which may be one of a set.
    ///
    /// @return its descriptor, or a negated error number
    static int open(String name, int flags) {
        if (!contains(name)) {
            return Posix.open(name, flags, 0);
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

    /// Another descriptor of an open file, if that was opened as it is needed.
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

    /// Another descriptor of an open file, or a negated error number.
    static int copy(int fd) {
        int copy = Libc.call("fcntl", fd, F_DUPFD_CLOEXEC, 0);
        return copy < 0 ? Errno.EMFILE.result() : copy;
    }
}
