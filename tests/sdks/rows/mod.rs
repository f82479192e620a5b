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
    is_for_thin: bool,
}

impl Row {
    pub(crate) fn runs_in(self, language: Language) -> bool {
        self.is_for_thin || !language.is_thin()
    }
}

/// A row with `+ thin` also runs in the thin SDKs.
macro_rules! rows {
    ($($against:ident $module:ident { $($row:ident $(+ $thin:ident)?,)* })*) => {
        pub(crate) fn table() -> Vec<Row> {
            vec![$($(Row {
                name: stringify!($row),
                against: Against::$against,
                play: |language| $module::$row(language).boxed_local(),
                is_for_thin: matches!(stringify!($($thin)?), "thin"),
            },)*)*]
        }
    };
}

rows! {
    Script publishing {
        keys_are_hashed_and_placed_by_the_layout,
        a_message_is_sent_whole_with_its_time_and_its_trace,
        messages_that_wait_share_batches_and_each_gets_its_offset,
        batches_are_compressed_by_lz4_and_zstd,
        a_refusal_in_the_middle_reorders_nothing_and_repeats_the_same_bounds,
        a_permanent_refusal_fails_only_its_message,
        a_batch_without_a_receipt_is_resent_unless_it_was_stored,
        a_producer_never_goes_beyond_its_credit,
        a_timed_out_message_is_not_sent_or_indeterminate,
        an_expired_session_is_reported_and_a_new_one_begins,
        a_fenced_producer_ends,
        flush_and_close_wait_for_every_receipt,
        an_older_server_gets_no_headers_that_it_would_drop,
        frames_fields_and_reasons_of_a_newer_server_harm_no_producer,
    }
    Script consuming {
        only_the_offsets_named_are_handed_out_in_every_codec,
        a_slow_application_holds_credit_back,
        the_default_window_of_shared_work_begins_small_and_grows_with_the_rate,
        each_verb_is_sent_as_asked_and_answered_when_it_is_durable,
        a_settle_that_is_refused_for_the_moment_is_sent_again,
        a_message_being_processed_keeps_its_lease_and_a_revoked_one_is_not_held,
        no_lease_is_extended_of_a_message_whose_accept_is_on_its_way,
        messages_being_processed_are_claimed_after_a_reconnect,
        an_accept_whose_answer_was_lost_is_confirmed_on_the_next_stream,
        a_batch_that_cannot_be_decoded_is_rejected_and_holds_up_nothing,
        a_segment_that_cannot_be_read_is_retried_and_logged_once,
        close_waits_for_settles_and_leaves,
        a_consumer_that_is_replaced_ends_with_that_reason,
        a_reader_resumes_at_its_position,
        frames_fields_and_values_of_a_newer_server_harm_no_consumer,
    }
    Script queues {
        priorities_and_ttls_are_sent_with_their_messages,
        an_older_server_gets_no_priority_ttl_or_filter,
    }
    Script suspects {
        a_suspect_is_handed_out_once_the_server_knows_of_its_start,
        an_isolated_suspect_is_the_only_message_in_work_in_its_process,
        isolation_ends_for_an_application_that_collects_a_batch,
    }
    Script connecting {
        not_owner_leads_to_the_owner,
        an_owner_that_cannot_be_dialed_is_reached_by_relay,
        an_owner_gets_frames_only_if_it_names_the_same_cluster,
        a_single_call_stays_with_the_configured_server,
        go_away_costs_a_producer_no_error_and_no_repeat,
        go_away_costs_a_consumer_no_error_and_no_repeat,
        streams_end_for_silence_or_a_stop_without_an_error,
        idle_streams_send_heartbeats_and_leave_a_silent_server,
        a_silent_owner_is_left_when_the_layout_names_another,
        a_token_that_ends_is_replaced_without_a_gap,
        a_server_that_is_down_or_half_open_gives_a_typed_error + thin,
        the_next_server_is_tried_when_one_is_down,
    }
    Script failover {
        a_call_goes_past_servers_that_cannot_work,
        an_admin_call_goes_past_servers_that_close_freeze_or_refuse,
        a_call_that_would_take_effect_twice_is_sent_once,
        a_frozen_server_is_not_left_for_one_that_is_not_serving,
        a_refused_watch_moves_on_and_streams_that_work_stay,
        an_owner_without_metadata_is_reached_by_relay,
        refusals_cost_a_server_one_new_connection_a_second,
        a_frozen_first_server_is_left_for_the_owner_that_the_second_names,
        a_slow_owner_keeps_its_streams_while_a_second_server_is_followed,
        a_frozen_relay_behind_a_load_balancer_is_closed_and_replaced,
        an_owner_of_the_same_cluster_replaces_the_only_configured_server,
        a_silent_server_is_kept_while_no_other_answers,
        a_late_answer_gives_the_server_more_time,
        a_relay_that_leaves_the_window_full_is_kept,
        a_standby_is_left_for_the_configured_address_and_not_for_its_owners,
    }
    Script growing {
        keys_use_the_kafka_partitioner_if_the_layout_says_so,
        an_unknown_partitioner_refuses_keys_and_nothing_else,
        a_producer_that_opens_under_an_old_layout_goes_on_under_the_new_one,
        consumers_and_readers_read_a_new_segment_from_its_start,
    }
    Script splitting {
        a_child_gets_nothing_before_the_parent_has_answered_and_then_all_in_order,
        a_batch_of_unknown_outcome_moves_only_if_the_parent_does_not_have_it,
        a_batch_of_a_transaction_is_divided_whole_and_the_commit_waits_for_its_parts,
        a_lower_epoch_is_adopted_once_the_server_refuses_the_higher,
        a_reader_reads_every_ancestor_up_to_its_cut_before_a_child,
    }
    Script transactions {
        a_commit_waits_for_every_receipt_and_ack_but_not_for_the_linger_time,
        a_commit_is_repeated_and_tells_aborted_fenced_and_unknown_apart,
        a_refused_batch_aborts_its_transaction_and_the_producer_goes_on,
        an_abort_waits_for_no_send_and_a_late_send_prevents_a_commit,
        an_ack_in_a_transaction_is_confirmed_only_by_its_own_answer,
        a_message_whose_ack_in_a_transaction_is_refused_is_released,
        a_client_presents_the_epoch_of_its_transactional_id_even_after_fencing,
        an_older_server_and_a_named_producer_get_errors_that_say_so,
        a_peek_continues_behind_a_long_run_of_aborted_messages,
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
        after_an_abort_ordered_input_is_committed_once_and_in_order + thin,
        a_transaction_outlives_a_kill_of_the_server_and_acks_pulled_messages,
        a_timeout_aborts_and_a_new_holder_of_the_transactional_id_fences + thin,
        a_transaction_ends_with_its_process_and_not_before + thin,
    }
    Standalone growing {
        a_topic_grows_under_running_clients_and_nothing_is_missed + thin,
    }
    Standalone splitting {
        a_topic_is_split_under_running_clients_and_every_key_stays_in_order + thin,
    }
    Standalone served {
        exclusive_keeps_order_and_refuses_a_second_consumer + thin,
        an_exclusive_consumer_opens_right_after_its_predecessor_was_killed + thin,
        failover_hands_over_what_was_not_accepted + thin,
        shared_gives_each_message_to_one_consumer + thin,
        key_shared_keeps_each_key_with_one_consumer_in_order + thin,
        failed_attempts_and_rejects_become_dead_letters + thin,
        the_reason_of_the_last_release_is_in_the_dead_letter + thin,
        a_changed_setting_is_logged_with_both_values_and_the_command + thin,
        a_delayed_message_is_not_early + thin,
        pulled_messages_are_settled_one_by_one,
        seek_and_readers_find_offsets_and_times + thin,
        topics_are_administered_and_errors_have_reasons + thin,
        a_message_at_the_limit_goes_through_and_a_larger_one_is_refused + thin,
        rust_reads_what_it_writes_and_the_reverse + thin,
        tls_tokens_and_certificates_admit_authorized_clients + thin,
        a_lease_is_extended_for_work_and_not_for_a_handler_that_hangs + thin,
        closing_leaves_no_task_and_no_connection + thin,
    }
    Standalone requests {
        each_request_gets_its_own_reply_and_each_failure_says_what_happened + thin,
    }
    Standalone queues {
        a_queue_is_filtered_by_subject_updated_and_purged + thin,
        every_read_returns_the_delivery_time_the_priority_and_the_ttl + thin,
    }
    Standalone schemas {
        schemas_are_registered_found_and_checked_with_their_references,
        the_prefix_is_written_and_both_forms_are_read_and_then_need_no_server,
        an_invalid_value_fails_only_its_own_send + thin,
    }
    Standalone credentials {
        token_and_certificate_files_are_read_however_they_were_saved + thin,
        a_refusal_names_the_grant_that_is_missing + thin,
    }
    Standalone workers {
        a_message_that_kills_its_worker_is_the_only_dead_letter + thin,
        a_message_that_kills_its_worker_harms_no_other_segment + thin,
        a_message_that_kills_its_worker_harms_no_other_subscription + thin,
        a_message_that_kills_its_worker_is_found_through_a_kill_of_the_server + thin,
        a_worker_with_a_large_window_returns_its_prefetch_for_an_idle_one,
        a_second_worker_gets_work_behind_a_backlog + thin,
        a_worker_with_a_long_job_leaves_the_backlog_to_others + thin,
    }
    Standalone handlers {
        jobs_leave_a_worker_whose_handlers_turn_slow + thin,
        a_hot_key_leaves_the_other_handlers_to_other_keys + thin,
        an_urgent_job_is_among_the_next_and_an_expired_one_never_starts + thin,
        a_receive_loop_starts_no_expired_message + thin,
        a_handler_that_has_timed_out_keeps_its_key_until_it_returns + thin,
        a_job_has_its_processing_time_and_one_stored_lease,
        the_jobs_of_a_key_start_in_order_after_a_failure + thin,
        a_failing_handler_backs_off + thin,
        a_shutdown_finishes_the_started_jobs_and_leaves_the_others + thin,
        trace_context_and_baggage_pass_through_a_handler + thin,
        handlers_and_sends_go_on_through_a_kill_of_the_server + thin,
    }
    Standalone batches {
        batches_are_full_again_soon_after_two_kills + thin,
        a_message_that_kills_or_fails_its_batches_is_the_only_dead_letter + thin,
        a_batch_ends_at_the_barrier_of_a_split + thin,
        a_batch_does_not_wait_until_its_message_expires + thin,
    }
    Standalone failures {
        a_handler_that_throws_backs_off_and_its_error_is_in_the_dead_letter + thin,
        a_handler_that_aborts_backs_off_and_its_error_is_in_the_dead_letter + thin,
        a_handler_that_releases_backs_off_until_the_attempts_run_out + thin,
        a_handler_that_hangs_is_cancelled_and_its_work_goes_to_a_healthy_worker + thin,
        a_handler_that_ignores_its_cancellation_loses_its_work_to_a_healthy_worker + thin,
        a_frozen_worker_loses_its_work_and_goes_on_when_it_thaws + thin,
        a_message_that_hangs_takes_one_handler_and_becomes_a_dead_letter + thin,
        a_pool_that_hung_handlers_block_ends_and_asks_for_a_restart + thin,
    }
    Standalone reports {
        flush_and_close_report_unobserved_failures_once + thin,
        a_send_that_times_out_names_the_last_refusal + thin,
        a_setting_without_effect_and_endless_retries_are_logged_once + thin,
    }
    Standalone standby {
        switches_behind_a_load_balancer_lose_nothing_and_store_nothing_twice + thin,
        a_switch_is_followed_through_a_list_of_both_clusters + thin,
        a_forced_promotion_is_followed_by_clients_that_were_ahead_of_the_copy + thin,
        a_schema_that_a_forced_promotion_lost_is_registered_again_under_its_id,
        a_message_whose_lost_schema_is_refused_is_not_published,
    }
    Cluster handlers {
        a_pool_keeps_the_order_of_keys_through_kills_and_splits + thin,
        a_pool_with_a_running_job_goes_on_after_a_restore + thin,
    }
    Cluster faults {
        kills_and_moves_lose_nothing_and_keep_the_order_of_keys + thin,
        a_process_that_was_frozen_for_a_minute_goes_on + thin,
        a_steady_load_leaves_memory_threads_and_descriptors_flat,
    }
}
