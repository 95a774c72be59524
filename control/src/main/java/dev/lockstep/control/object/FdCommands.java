package dev.lockstep.control.object;

import dev.lockstep.block.file.FdSets;
import dev.lockstep.block.file.FdSets.Member;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Caller;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// The commands that receive file descriptors from clients over a Unix socket.
@SuppressWarnings("InvalidBlockTag")
public final class FdCommands {
    /// The descriptors from `getfd`, by name.
    private final Map<String, Integer> named = new ConcurrentHashMap<>();

    /// Arguments of `add-fd`.
    record Addition(@Nullable Long fdsetId, @Nullable String opaque) {}

    /// Arguments of `remove-fd`.
    record Removal(long fdsetId, @Nullable Long fd) {}

    /// Arguments of `getfd` and `closefd`.
    record Name(String fdname) {}

    public List<Command<?>> commands() {
        return List.of(
                new Command<>("add-fd", Addition.class, this::add),
                Command.action("remove-fd", Removal.class, this::remove),
                Command.query("query-fdsets", _ -> sets()),
                new Command<>("getfd", Name.class, this::get),
                Command.action("closefd", Name.class, this::close));
    }

    /// Returns the descriptor of a `getfd` name and forgets it, or returns -1. The caller then owns
    /// it.
    public int take(String name) {
        Integer found = named.remove(name);
        return found == null ? -1 : found;
    }

    private ObjectNode add(Addition asked, @Nullable Caller caller) throws QmpException {
        Long set = asked.fdsetId();
        if (set != null && set < 0) {
            throw new QmpException("Parameter 'fdset-id' expects a non-negative value");
        }
        int fd = received(caller);
        String opaque = asked.opaque() == null ? "" : asked.opaque();
        long id = FdSets.add(set == null ? -1 : set, new Member(fd, opaque));
        return Json.object().put("fdset-id", id).put("fd", fd);
    }

    private void remove(Removal asked) throws QmpException {
        Long fd = asked.fd();
        if (!FdSets.remove(asked.fdsetId(), fd == null ? -1 : Math.toIntExact(fd))) {
            throw new QmpException("File descriptor named 'fdset-id:%d%s' not found"
                    .formatted(asked.fdsetId(), fd == null ? "" : ", fd:" + fd));
        }
    }

    private static ArrayNode sets() {
        ArrayNode all = Json.array();
        FdSets.all().forEach((id, members) -> {
            ArrayNode files = all.addObject().put("fdset-id", id).putArray("fds");
            for (Member member : members) {
                ObjectNode file = files.addObject().put("fd", member.fd());
                if (!member.opaque().isEmpty()) {
                    file.put("opaque", member.opaque());
                }
            }
        });
        return all;
    }

    private ObjectNode get(Name asked, @Nullable Caller caller) throws QmpException {
        int fd = received(caller);
        if (asked.fdname().isEmpty() || Character.isDigit(asked.fdname().charAt(0))) {
            close(fd);
            throw new QmpException("Parameter 'fdname' expects a name not starting with a digit");
        }
        Integer before = named.put(asked.fdname(), fd);
        if (before != null) {
            close(before);
        }
        return Json.object();
    }

    private void close(Name asked) throws QmpException {
        int fd = take(asked.fdname());
        if (fd < 0) {
            throw new QmpException("File descriptor named '%s' not found".formatted(asked.fdname()));
        }
        close(fd);
    }

    private static int received(@Nullable Caller caller) throws QmpException {
        int fd = caller == null ? -1 : caller.takeDescriptor();
        if (fd < 0) {
            throw new QmpException("No file descriptor supplied via SCM_RIGHTS");
        }
        return fd;
    }

    private static void close(int fd) {
        int _ = Libc.call("close", fd);
    }
}
