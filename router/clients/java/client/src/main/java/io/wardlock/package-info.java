/**
 * Distributed locks, leader election, configuration and service discovery. Start with {@link io.wardlock.Wardlock}.
 *
 * <p>Every failure is an unchecked {@link io.wardlock.WardlockException} with a code. An interrupt cancels a blocking
 * call: it throws with the code {@code cancelled}, and the thread stays interrupted. No parameter may be null unless
 * its documentation says so.
 *
 * <p>One daemon thread keeps the sessions alive and retries the calls. Your callbacks run on other threads, so one that
 * blocks loses no lock. The client logs through {@link java.lang.System.Logger}, as {@code io.wardlock}. "Rule 3" and
 * the like refer to the nine rules that all Wardlock clients follow, in {@code router/clients/RULES.md}.
 */
package io.wardlock;
