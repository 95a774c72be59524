package dev.lockstep.nbd.tls;

import java.util.List;
import java.util.regex.Pattern;

/// Decides which clients a server admits, by their authenticated identity: a certificate's
/// distinguished name in GnuTLS's notation, or the user name of a pre-shared key.
public interface TlsAuthorization {
    /// Admits every authenticated client.
    TlsAuthorization ANYONE = _ -> true;

    /// Returns whether a client is admitted. May read a local file, but must not block otherwise.
    boolean allows(String identity);

    /// Returns the rules for a handshake that begins now. It may block, so that their [#allows] need not.
    default TlsAuthorization current() {
        return this;
    }

    /// One rule of a list.
    ///
    /// @param match the identity, or with `glob` a pattern in which `*` matches any characters and `?`
    ///     matches one
    /// @param allow whether matching clients are admitted
    record Rule(String match, boolean allow, boolean glob) {
        boolean matches(String identity) {
            return glob ? pattern().matcher(identity).matches() : match.equals(identity);
        }

        private Pattern pattern() {
            StringBuilder pattern = new StringBuilder();
            match.codePoints()
                    .forEach(c ->
                            pattern.append(c == '*' ? ".*" : c == '?' ? "." : Pattern.quote(Character.toString(c))));
            return Pattern.compile(pattern.toString(), Pattern.DOTALL);
        }
    }

    /// Returns a list in which the first matching rule decides, as in QEMU's `authz-list`.
    ///
    /// @param allowOthers whether to admit clients that match no rule; QEMU's `policy`
    static TlsAuthorization list(List<Rule> rules, boolean allowOthers) {
        List<Rule> all = List.copyOf(rules);
        return identity -> all.stream()
                .filter(rule -> rule.matches(identity))
                .findFirst()
                .map(Rule::allow)
                .orElse(allowOthers);
    }

    /// Exactly one identity, as QEMU's `authz-simple`.
    static TlsAuthorization only(String identity) {
        return identity::equals;
    }
}
