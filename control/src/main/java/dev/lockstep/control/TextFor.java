package dev.lockstep.control;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/// Allows a string in place of an object, as the value of one of its members.
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
@interface TextFor {
    /// The name of that member.
    String value();
}
