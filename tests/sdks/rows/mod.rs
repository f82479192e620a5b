//! The rows. Each is named by what it proves, and takes the language.
//!
//! A row asks for what the protocol promises, not for one SDK's way: pings, credit and extensions may come between any two frames. A
//! producer opens a segment's stream with its first message, a consumer before it is returned.

mod batches;
mod connecting;
mod consuming;
mod credentials;
mod failover;
mod failures;
mod faults;
mod growing;
mod half;
mod handlers;
mod host;
mod load;
mod pool;
mod publishing;
mod queues;
mod reports;
mod requests;
mod schemas;
mod script;
mod served;
mod splitting;
mod standby;
mod suspects;
mod transactions;
mod workers;

use futures::{FutureExt, future::LocalBoxFuture};

use crate::language::Language;

/// The server that a row runs against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Against {
    Script,
    Standalone,
    Cluster,
}

#[derive(Clone, Copy)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) against: Against,
    pub(crate) play: fn(Language) -> LocalBoxFuture<'static, ()>,
    /// Its mark in the table, or empty.
    needs: &'static str,
}

impl Row {
    pub(crate) fn runs_in(self, language: Language) -> bool {
        match self.needs {
            "" => true,
            "streams" => language.has_segment_streams(),
            "peek" => language != Language::TypeScript,
            other => panic!("{} has the unknown mark {other}", self.name),
        }
    }
}

/// A row runs in every language, unless it has a mark (../README.md).
macro_rules! rows {
    ($($against:ident $module:ident { $($row:ident $(+ $needs:ident)?,)* })*) => {
        pub(crate) fn table() -> Vec<Row> {
            vec![$($(Row {
                name: stringify!($row),
                against: Against::$against,
                play: |language| $module::$row(language).boxed_local(),
                needs: stringify!($($needs)?),
            },)*)*]
        }
    };
}

rows! {
    Script publishing {
        keys_are_hashed_and_placed_by_the_layout + streams,
        a_message_is_sent_whole_with_its_time_and_its_trace + streams,
        messages_that_wait_share_batches_and_each_gets_its_offset + streams,
        batches_are_compressed_by_lz4_and_zstd + streams,
        a_refusal_in_the_middle_reorders_nothing_and_repeats_the_same_bounds + streams,
        a_permanent_refusal_fails_only_its_message + streams,
        a_batch_without_a_receipt_is_resent_unless_it_was_stored + streams,
        a_producer_never_goes_beyond_its_credit + streams,
        a_timed_out_message_is_not_sent_or_indeterminate + streams,
        an_expired_session_is_reported_and_a_new_one_begins + streams,
        a_fenced_producer_ends + streams,
        flush_and_close_wait_for_every_receipt + streams,
        an_older_server_gets_no_headers_that_it_would_drop + streams,
        frames_fields_and_reasons_of_a_newer_server_harm_no_producer + streams,
    }
    Script consuming {
        only_the_offsets_named_are_handed_out_in_every_codec + streams,
        a_slow_application_holds_credit_back + streams,
        the_default_window_of_shared_work_begins_small_and_grows_with_the_rate + streams,
        each_verb_is_sent_as_asked_and_answered_when_it_is_durable + streams,
        a_settle_that_is_refused_for_the_moment_is_sent_again + streams,
        a_message_being_processed_keeps_its_lease_and_a_revoked_one_is_not_held + streams,
        no_lease_is_extended_of_a_message_whose_accept_is_on_its_way + streams,
        messages_being_processed_are_claimed_after_a_reconnect + streams,
        an_accept_whose_answer_was_lost_is_confirmed_on_the_next_stream + streams,
        a_batch_that_cannot_be_decoded_is_rejected_and_holds_up_nothing + streams,
        a_segment_that_cannot_be_read_is_retried_and_logged_once + streams,
        close_waits_for_settles_and_leaves + streams,
        a_consumer_that_is_replaced_ends_with_that_reason + streams,
        a_reader_resumes_at_its_position + streams,
        frames_fields_and_values_of_a_newer_server_harm_no_consumer + streams,
    }
    Script queues {
        priorities_and_ttls_are_sent_with_their_messages + streams,
        an_older_server_gets_no_priority_ttl_or_filter + streams,
    }
    Script suspects {
        a_suspect_is_handed_out_once_the_server_knows_of_its_start + streams,
        an_isolated_suspect_is_the_only_message_in_work_in_its_process + streams,
        isolation_ends_for_an_application_that_collects_a_batch + streams,
    }
    Script connecting {
        not_owner_leads_to_the_owner + streams,
        a_watch_names_the_zone_of_its_client + streams,
        an_owner_that_cannot_be_dialed_is_reached_by_relay + streams,
        an_owner_gets_frames_only_if_it_names_the_same_cluster + streams,
        a_single_call_stays_with_the_configured_server,
        go_away_costs_a_producer_no_error_and_no_repeat + streams,
        go_away_costs_a_consumer_no_error_and_no_repeat + streams,
        streams_end_for_silence_or_a_stop_without_an_error + streams,
        idle_streams_send_heartbeats_and_leave_a_silent_server + streams,
        a_silent_owner_is_left_when_the_layout_names_another + streams,
        a_token_that_ends_is_replaced_without_a_gap + streams,
        a_server_that_is_down_or_half_open_gives_a_typed_error,
        the_next_server_is_tried_when_one_is_down + streams,
    }
    Script failover {
        a_call_goes_past_servers_that_cannot_work,
        an_admin_call_goes_past_servers_that_close_freeze_or_refuse,
        a_call_that_would_take_effect_twice_is_sent_once,
        a_frozen_server_is_not_left_for_one_that_is_not_serving + streams,
        a_refused_watch_moves_on_and_streams_that_work_stay + streams,
        an_owner_without_metadata_is_reached_by_relay + streams,
        refusals_cost_a_server_one_new_connection_a_second,
        a_frozen_first_server_is_left_for_the_owner_that_the_second_names + streams,
        a_slow_owner_keeps_its_streams_while_a_second_server_is_followed + streams,
        a_frozen_relay_behind_a_load_balancer_is_closed_and_replaced + streams,
        an_owner_of_the_same_cluster_replaces_the_only_configured_server + streams,
        a_silent_server_is_kept_while_no_other_answers + streams,
        a_late_answer_gives_the_server_more_time + streams,
        a_relay_that_leaves_the_window_full_is_kept + streams,
        a_standby_is_left_for_the_configured_address_and_not_for_its_owners + streams,
    }
    Script growing {
        keys_use_the_kafka_partitioner_if_the_layout_says_so + streams,
        an_unknown_partitioner_refuses_keys_and_nothing_else + streams,
        a_producer_that_opens_under_an_old_layout_goes_on_under_the_new_one + streams,
        consumers_and_readers_read_a_new_segment_from_its_start + streams,
    }
    Script splitting {
        a_child_gets_nothing_before_the_parent_has_answered_and_then_all_in_order + streams,
        a_batch_of_unknown_outcome_moves_only_if_the_parent_does_not_have_it + streams,
        a_batch_of_a_transaction_is_divided_whole_and_the_commit_waits_for_its_parts + streams,
        a_lower_epoch_is_adopted_once_the_server_refuses_the_higher + streams,
        a_reader_reads_every_ancestor_up_to_its_cut_before_a_child + streams,
    }
    Script transactions {
        a_commit_waits_for_every_receipt_and_ack_but_not_for_the_linger_time + streams,
        a_commit_is_repeated_and_tells_aborted_fenced_and_unknown_apart,
        a_refused_batch_aborts_its_transaction_and_the_producer_goes_on + streams,
        an_abort_waits_for_no_send_and_a_late_send_prevents_a_commit + streams,
        an_ack_in_a_transaction_is_confirmed_only_by_its_own_answer + streams,
        a_message_whose_ack_in_a_transaction_is_refused_is_released + streams,
        a_client_presents_the_epoch_of_its_transactional_id_even_after_fencing,
        an_older_server_and_a_named_producer_get_errors_that_say_so + streams,
        a_peek_continues_behind_a_long_run_of_aborted_messages + peek,
    }
    Script half {
        calls_about_a_half_message_are_retried_and_end_with_typed_errors,
        a_check_that_fails_or_hangs_holds_up_no_other_and_close_stops_the_checker,
        a_checker_without_a_free_place_fetches_nothing_until_a_check_times_out,
    }
    Standalone half {
        half_messages_are_decided_once_through_kills_of_producer_and_server,
    }
    Standalone transactions {
        after_an_abort_ordered_input_is_committed_once_and_in_order,
        a_transaction_outlives_a_kill_of_the_server_and_acks_pulled_messages,
        a_timeout_aborts_and_a_new_holder_of_the_transactional_id_fences,
        a_transaction_ends_with_its_process_and_not_before,
    }
    Standalone growing {
        a_topic_grows_under_running_clients_and_nothing_is_missed,
    }
    Standalone splitting {
        a_topic_is_split_under_running_clients_and_every_key_stays_in_order,
    }
    Standalone served {
        exclusive_keeps_order_and_refuses_a_second_consumer,
        an_exclusive_consumer_opens_right_after_its_predecessor_was_killed,
        failover_hands_over_what_was_not_accepted,
        shared_gives_each_message_to_one_consumer,
        key_shared_keeps_each_key_with_one_consumer_in_order,
        failed_attempts_and_rejects_become_dead_letters,
        the_reason_of_the_last_release_is_in_the_dead_letter,
        a_changed_setting_is_logged_with_both_values_and_the_command,
        a_delayed_message_is_not_early,
        pulled_messages_are_settled_one_by_one,
        seek_and_readers_find_offsets_and_times,
        topics_are_administered_and_errors_have_reasons,
        a_message_at_the_limit_goes_through_and_a_larger_one_is_refused,
        rust_reads_what_it_writes_and_the_reverse,
        tls_tokens_and_certificates_admit_authorized_clients,
        a_lease_is_extended_for_work_and_not_for_a_handler_that_hangs,
        closing_leaves_no_task_and_no_connection,
    }
    Standalone requests {
        each_request_gets_its_own_reply_and_each_failure_says_what_happened,
    }
    Standalone queues {
        a_queue_is_filtered_by_subject_updated_and_purged,
        every_read_returns_the_delivery_time_the_priority_and_the_ttl,
    }
    Standalone schemas {
        schemas_are_registered_found_and_checked_with_their_references,
        the_prefix_is_written_and_both_forms_are_read_and_then_need_no_server,
        an_invalid_value_fails_only_its_own_send,
    }
    Standalone credentials {
        token_and_certificate_files_are_read_however_they_were_saved,
        a_refusal_names_the_grant_that_is_missing,
    }
    Standalone workers {
        a_message_that_kills_its_worker_is_the_only_dead_letter,
        a_message_that_kills_its_worker_harms_no_other_segment,
        a_message_that_kills_its_worker_harms_no_other_subscription,
        a_message_that_kills_its_worker_is_found_through_a_kill_of_the_server,
        a_worker_with_a_large_window_returns_its_prefetch_for_an_idle_one + streams,
        a_second_worker_gets_work_behind_a_backlog,
        a_worker_with_a_long_job_leaves_the_backlog_to_others,
    }
    Standalone handlers {
        jobs_leave_a_worker_whose_handlers_turn_slow,
        a_hot_key_leaves_the_other_handlers_to_other_keys,
        an_urgent_job_is_among_the_next_and_an_expired_one_never_starts,
        a_receive_loop_starts_no_expired_message,
        a_handler_that_has_timed_out_keeps_its_key_until_it_returns,
        a_job_has_its_processing_time_and_one_stored_lease + streams,
        the_jobs_of_a_key_start_in_order_after_a_failure,
        a_failing_handler_backs_off,
        a_shutdown_finishes_the_started_jobs_and_leaves_the_others,
        trace_context_and_baggage_pass_through_a_handler,
        handlers_and_sends_go_on_through_a_kill_of_the_server,
    }
    Standalone batches {
        batches_are_full_again_soon_after_two_kills,
        a_message_that_kills_or_fails_its_batches_is_the_only_dead_letter,
        a_batch_ends_at_the_barrier_of_a_split,
        a_batch_does_not_wait_until_its_message_expires,
    }
    Standalone failures {
        a_handler_that_throws_backs_off_and_its_error_is_in_the_dead_letter,
        a_handler_that_aborts_backs_off_and_its_error_is_in_the_dead_letter,
        a_handler_that_releases_backs_off_until_the_attempts_run_out,
        a_handler_that_hangs_is_cancelled_and_its_work_goes_to_a_healthy_worker,
        a_handler_that_ignores_its_cancellation_loses_its_work_to_a_healthy_worker,
        a_frozen_worker_loses_its_work_and_goes_on_when_it_thaws,
        a_message_that_hangs_takes_one_handler_and_becomes_a_dead_letter,
        a_pool_that_hung_handlers_block_ends_and_asks_for_a_restart,
    }
    Standalone reports {
        flush_and_close_report_unobserved_failures_once,
        a_send_that_times_out_names_the_last_refusal,
        a_setting_without_effect_and_endless_retries_are_logged_once,
    }
    Standalone standby {
        switches_behind_a_load_balancer_lose_nothing_and_store_nothing_twice,
        a_switch_is_followed_through_a_list_of_both_clusters,
        a_forced_promotion_is_followed_by_clients_that_were_ahead_of_the_copy,
        a_schema_that_a_forced_promotion_lost_is_registered_again_under_its_id,
        a_message_whose_lost_schema_is_refused_is_not_published,
    }
    Cluster handlers {
        a_pool_keeps_the_order_of_keys_through_kills_and_splits,
        a_pool_with_a_running_job_goes_on_after_a_restore,
    }
    Cluster faults {
        kills_and_moves_lose_nothing_and_keep_the_order_of_keys,
        a_process_that_was_frozen_for_a_minute_goes_on,
        a_steady_load_leaves_memory_threads_and_descriptors_flat,
    }
}
