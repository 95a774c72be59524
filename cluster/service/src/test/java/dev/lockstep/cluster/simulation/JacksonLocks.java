package dev.lockstep.cluster.simulation;

import dev.lockstep.backup.Manifest;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.qmp.Json;
import java.lang.reflect.Field;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.DeserializationContext;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.deser.DeserializerCache;

/// The locks that a simulation shares with the other tests in its JVM: Jackson holds one for each static mapper while
/// it prepares to read a type for the first time.
final class JacksonLocks {
    static final ReentrantLock RECORDS = lockOf(RecordJson.class.getName(), "MAPPER");

    private static final List<ReentrantLock> ALL = List.of(
            RECORDS, lockOf(Json.class.getName() + "$Mapper", "MAPPER"), lockOf(Manifest.class.getName(), "JSON"));

    private JacksonLocks() {}

    /// Whether a thread waits for one of the locks, or has been woken and has yet to take it.
    static boolean isQueued(Thread thread) {
        for (ReentrantLock lock : ALL) {
            if (lock.hasQueuedThread(thread)) {
                return true;
            }
        }
        return false;
    }

    private static ReentrantLock lockOf(String className, String fieldName) {
        try {
            ObjectMapper mapper = (ObjectMapper) read(Class.forName(className), fieldName, null);
            Object cache = read(DeserializationContext.class, "_cache", mapper._deserializationContext());
            return (ReentrantLock) read(DeserializerCache.class, "_incompleteDeserializersLock", cache);
        } catch (ReflectiveOperationException e) {
            throw new LinkageError("cannot find the lock of the mapper in " + className, e);
        }
    }

    private static Object read(Class<?> type, String name, @Nullable Object instance)
            throws ReflectiveOperationException {
        Field field = type.getDeclaredField(name);
        field.setAccessible(true);
        return field.get(instance);
    }
}
