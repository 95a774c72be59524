package dev.lockstep.colo.arbiter;

import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;

/// The authentication token that all requests to an etcd share. Thread-safe.
///
/// A login costs etcd about 100 ms of CPU time. Callers whose token has expired therefore wait for a single login.
final class EtcdLogin {
    /// The limit for a login, and for the wait for that of another caller.
    static final Duration TIMEOUT = Duration.ofSeconds(3);

    /// How long the failure of a login at a member also applies to further callers.
    private static final long FAILURE_NANOS = TimeUnit.SECONDS.toNanos(1);

    private static final int OK = 200;
    private static final int UNAUTHORIZED = 401;

    /// The messages for a token that is missing, has expired, or precedes a change of users or roles.
    private static final Pattern REJECTED = Pattern.compile("auth token|user name is empty|revision [a-z ]*is old");

    private record Failure(IOException cause, long nanos) {}

    /// Admits one login. Guards: failures, and changes of token.
    private final Semaphore turn = new Semaphore(1, true);

    private final Map<Address, Failure> failures = new HashMap<>();
    private volatile String token = "";

    /// Returns the token; empty before the first login.
    String token() {
        return token;
    }

    /// Whether a request that was sent with a token may succeed after a login.
    static boolean isNeeded(HttpResponse<String> response, String sentToken) {
        return response.statusCode() != OK
                && (response.statusCode() == UNAUTHORIZED
                        || REJECTED.matcher(response.body()).find()
                        || (sentToken.isEmpty() && response.body().contains("permission denied")));
    }

    /// Returns the successor of a token that a member has rejected. It logs in unless another caller has done so.
    String renew(String rejected, Address member, Task.Work<String> login) throws IOException, InterruptedException {
        if (!turn.tryAcquire(TIMEOUT.toNanos(), TimeUnit.NANOSECONDS)) {
            throw new IOException("no login within %d s".formatted(TIMEOUT.toSeconds()));
        }
        try {
            if (token.equals(rejected)) {
                token = logIn(member, login);
            }
            return token;
        } finally {
            turn.release();
        }
    }

    private String logIn(Address member, Task.Work<String> login) throws IOException, InterruptedException {
        Failure last = failures.get(member);
        if (last != null && System.nanoTime() - last.nanos() < FAILURE_NANOS) {
            throw new IOException(last.cause().getMessage(), last.cause());
        }
        try {
            return login.run();
        } catch (IOException e) {
            failures.put(member, new Failure(e, System.nanoTime()));
            throw e;
        }
    }
}
