//! `alarm`: the alarms that members raise when they run out of space or detect corruption.

use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::{AlarmMember, AlarmResponse, AlarmType};

use super::arguments::Surplus;
use crate::context::Context;
use crate::failure::Outcome;
use crate::output::{Format, Output};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the active alarms
    #[command(after_help = "Examples:\n  revctl alarm list")]
    List(Surplus),
    /// Disarm all alarms, and list those that were disarmed
    #[command(after_help = "Examples:\n  revctl defrag --cluster && revctl alarm disarm")]
    Disarm(Surplus),
}

impl Command {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let disarms = matches!(self, Self::Disarm(_));
        let (Self::List(surplus) | Self::Disarm(surplus)) = self;
        surplus.reject()?;
        let client = context.client().await?;
        let active = client.alarm_list().await?;
        if !disarms {
            return print(&mut context.out, &active);
        }
        let mut disarmed = AlarmResponse::default();
        for alarm in active.alarms {
            let disarm = client.alarm(AlarmAction::Deactivate, alarm.member_id, alarm.alarm());
            disarmed.alarms.extend(disarm.await?.alarms);
        }
        print(&mut context.out, &disarmed)
    }
}

fn print(out: &mut Output, response: &AlarmResponse) -> Outcome {
    let mut alarms = response.alarms.iter();
    match out.format {
        // This is protobuf's text format, which omits a field that is zero.
        Format::Simple => alarms.try_for_each(|alarm| match alarm.member_id {
            0 => out.line(format_args!("alarm:{}", name(alarm))),
            id => out.line(format_args!("memberID:{id} alarm:{}", name(alarm))),
        }),
        Format::Fields => {
            out.header_fields(response.header.as_ref())?;
            alarms.try_for_each(|alarm| {
                out.id_field("MemberID", alarm.member_id)?;
                out.field("AlarmType", name(alarm))?;
                out.line("")
            })
        }
        _ => out.message("AlarmResponse", response),
    }
}

fn name(alarm: &AlarmMember) -> String {
    let known = AlarmType::try_from(alarm.alarm);
    known.map_or_else(|_| alarm.alarm.to_string(), |known| known.as_str_name().to_owned())
}
