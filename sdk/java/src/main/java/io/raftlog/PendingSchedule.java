package io.raftlog;

import java.time.Instant;

/**
 * A schedule that has neither fired nor been cancelled.
 *
 * @param subject the subject of its operation
 * @param name its name within that subject
 * @param dueTime the earliest time at which it fires
 * @param index the index of the operation that has set it
 */
public record PendingSchedule(String subject, String name, Instant dueTime, long index) {
  static PendingSchedule fromJson(Json json) {
    return new PendingSchedule(
        json.text("subject"), json.text("name"), Schedules.dueTime(json), json.number("index"));
  }
}
